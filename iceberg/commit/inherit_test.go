package commit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/history"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/tablefile"
)

func offsetIs(offset int64) ice.BooleanExpression {
	return ice.EqualTo(ice.Reference(columns.ColumnOffset), offset)
}

// restoreTo begins the next incarnation by a restore to a past time of the first one. Retention has
// emptied its logs, so only a table has the history.
func (w *world) restoreTo(at time.Time, ends ...record.Offset) {
	w.restore(ends...)
	for p, f := range w.forks {
		f.Base, f.Pasts = 1, []history.PointInTime{{Source: 1, At: at, Restored: time.Now().Add(time.Second)}}
		w.forks[p] = f
		w.parts[p].Trim(f.End)
	}
}

// deleteByValue has an engine write an equality delete for an offset.
func (w *world) deleteByValue(offset int64) {
	w.t.Helper()
	w.engine(func(tx *icetable.Transaction) error {
		fields := arrow.NewSchema([]arrow.Field{{Name: columns.ColumnOffset, Type: arrow.PrimitiveTypes.Int64}}, nil)
		batch, _, err := array.RecordFromJSON(memory.DefaultAllocator, fields, strings.NewReader(fmt.Sprintf(`[{"kafka_offset": %d}]`, offset)))
		if err != nil {
			return err
		}
		files, err := tx.WriteEqualityDeletes(w.t.Context(), []int{2}, func(yield func(arrow.RecordBatch, error) bool) { yield(batch, nil) })
		if err != nil {
			return err
		}
		return tx.NewRowDelta(nil).AddDeletes(files...).Commit(w.t.Context())
	})
}

// deleteInLowerCase writes a position delete whose manifest names its format in lower case.
func (w *world) deleteInLowerCase(offset int64) {
	w.t.Helper()
	w.delete(offsetIs(offset))
	ctx := w.t.Context()
	manifests, err := w.load(ident()).CurrentSnapshot().Manifests(w.fs().IO(ctx))
	changed := false
	for _, m := range manifests {
		key, _ := w.fs().Key(m.FilePath())
		body, errRead := w.fs().Read(ctx, m.FilePath())
		body, errEdit := tablefile.Edit(body, tablefile.Edits{Text: func(field, value string) string {
			if field == "data_file.file_format" && m.ManifestContent() == ice.ManifestContentDeletes {
				value, changed = "parquet", true
			}
			return value
		}})
		err = errors.Join(err, errRead, errEdit, w.mem.Put(ctx, key, body))
	}
	if err != nil || !changed {
		w.t.Fatalf("no manifest was changed: %v", err)
	}
}

// waysToDelete has the ways in which an engine deletes the rows of an offset.
var waysToDelete = map[string]func(w *world, offset int64){
	"position deletes": func(w *world, offset int64) { w.delete(offsetIs(offset)) },
	"as DuckDB does":   (*world).deleteInLowerCase,
	"equality deletes": (*world).deleteByValue,
	"copy on write": func(w *world, offset int64) {
		w.update(icetable.NewSetPropertiesUpdate(ice.Properties{"write.delete.mode": "copy-on-write"}))
		w.delete(offsetIs(offset))
	},
	"deletion vectors": func(w *world, offset int64) {
		w.update(icetable.NewUpgradeFormatVersionUpdate(3))
		w.delete(offsetIs(offset))
	},
}

// deleteFolder deletes all objects in the folder of a table.
func (w *world) deleteFolder(location string) {
	w.t.Helper()
	prefix, _ := w.fs().Key(location + "/")
	page, err := w.mem.List(w.t.Context(), prefix, "", 0)
	for _, o := range page.Objects {
		err = errors.Join(err, w.mem.Delete(w.t.Context(), o.Key))
	}
	if err != nil || len(page.Objects) == 0 {
		w.t.Fatalf("delete the %d objects in %s: %v", len(page.Objects), location, err)
	}
}

func (w *world) load(id catalog.Ident) icetable.Metadata {
	w.t.Helper()
	got, err := w.tables().LoadTable(w.t.Context(), id)
	if err != nil {
		w.t.Fatal(err)
	}
	return got.Metadata
}

// After a restore to a past time the topic's table has the old rows up to the restored offsets,
// although the log has none of them. Deleted rows stay deleted, however an engine deleted them. The
// old table keeps its rows and its tag, and the new one needs none of its files.
func TestRestoredTopicGetsItsHistory(t *testing.T) {
	for name, remove := range waysToDelete {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1, false)
			w.real, w.clock = true, time.Now()
			c := w.committer()
			for _, values := range [][]string{{"a", "b"}, {"c", "d", "e"}, {"f", "g", "h", "i"}, {"j"}} {
				w.parts[0].AppendValues(values...)
				w.drain(c)
			}
			remove(w, 3)
			remove(w, 5)
			old, texts := w.load(ident()), w.texts()
			w.update(icetable.NewSetSnapshotRefUpdate("audit", snapshot.Head(old), icetable.TagRef, 0, 0, 0))
			w.restoreTo(time.Now().Add(time.Second), 7)
			w.drain(w.committer())
			w.equal("the values", w.texts(), texts[:5])
			w.parts[0].AppendValues("x")
			w.drain(w.committer())

			before := named("flights__before_restore_2")
			w.equal("the old table", w.rows(before), want(0, 0, 1, 2, 4, 6, 7, 8, 9))
			if w.load(before).SnapshotByName("audit") == nil {
				t.Error("the old table has lost its tag")
			}
			w.deleteFolder(old.Location())
			w.equal("the new table", w.rows(ident()), want(0, 0, 1, 2, 4, 6, 7))
		})
	}
}

// A truncation leaves the rows deleted that an engine has deleted in the same files.
func TestTruncationKeepsDeletedRowsOut(t *testing.T) {
	for name, remove := range waysToDelete {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t, 1, false)
			w.real, w.clock = true, time.Now()
			w.parts[0].AppendValues("a", "b", "c", "d", "e")
			w.drain(w.committer())
			remove(w, 1)
			if err := w.truncate(snapshot.PartitionOffsets{0: 3}); err != nil {
				t.Fatal(err)
			}
			w.bucket = map[int32]record.Offset{0: 4}
			w.drain(w.committer())
			w.equal("the table", w.rows(ident()), want(0, 0, 2, 3))
		})
	}
}

// A restore to a time before an engine's delete brings the rows back, although no record is later.
// A delete after the restore is final.
func TestRestoreGoesBackBeforeADelete(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real, w.clock = true, time.Now()
	w.commits(w.committer(), 4)
	w.delete(offsetIs(0))
	at := w.moment()
	w.delete(offsetIs(2))
	w.restoreTo(at, 4)
	other := w.clone()
	w.drain(w.committer())
	w.equal("the table", w.rows(ident()), want(0, 1, 2, 3))

	other.forks = map[int32]history.Fork{0: {End: 4, Base: 1, Pasts: []history.PointInTime{{Source: 1, At: at, Restored: at.Add(time.Millisecond)}}}}
	other.drain(other.committer())
	other.equal("the table that was changed since", other.rows(ident()), want(0, 1, 3))
}

// withHistory returns a world whose partitioned table and dead letters have the offsets 0 to 5.
func withHistory(t *testing.T) *world {
	w := newWorld(t, 1, true)
	w.real, w.clock, w.topic.PartitionSpec = true, time.Now(), "(carrier, day(kafka_timestamp))"
	c := w.committer()
	w.parts[0].AppendValues(`{"carrier": "UA"}`, "bad")
	w.drain(c)
	w.parts[0].AppendValues(`{"carrier": "AA"}`, "bad", `{"carrier": "AA"}`, "bad")
	w.drain(c)
	return w
}

// mount replaces the topic by one that continues its log at end. It returns the new topic's
// committer; pending says whether the origin is still stored.
func (w *world) mount(end record.Offset, pending *bool) func() *Committer {
	old := w.owner.Topic
	w.owner.Topic[0]++
	w.parts = []*icebergtest.Partition{icebergtest.NewPartition(w.owner.Topic, 0)}
	w.parts[0].Skip(end)
	w.parts[0].Trim(end)
	*pending = true
	return func() *Committer {
		c := w.committer()
		c.cfg.History.Origin = func(context.Context) (*history.Origin, error) {
			if !*pending {
				return nil, nil
			}
			return &history.Origin{Catalog: w.tables(), Ident: ident(), Topic: old, Past: history.PointInTime{Source: 1}, Newest: 1,
				Forks: func(context.Context, uint64) (map[int32]history.Fork, error) {
					return map[int32]history.Fork{0: {End: end}}, nil
				},
				Done: func(context.Context) error { *pending = false; return nil }}, nil
		}
		return c
	}
}

// The committer of a restored or mounted topic crashes before or after one of its writes. The next
// one ends with the same tables, and no table with the topic's name ever has a part of the history.
func TestHistorySurvivesACrashAtEveryWrite(t *testing.T) {
	full := withHistory(t)
	step := 1
	if testing.Short() {
		step = 13
	}
	for n := 0; ; n += step {
		point, mounted, passed := 1+n/2, n%2 == 0, 0
		w, pending := full.clone(), false
		committer, old := w.committer, named("flights__before_restore_2")
		if mounted {
			committer, old = w.mount(4, &pending), snapshot.AsideNames(ident(), full.owner.Topic)[0]
		} else {
			w.parts = []*icebergtest.Partition{icebergtest.NewPartition(w.owner.Topic, 0)}
			w.parts[0].Skip(4)
			w.restoreTo(time.Now(), 4)
		}
		w.store.Before = func(call objstore.Call) {
			if call.Write() {
				if passed++; passed == point {
					panic(crash{})
				}
			}
		}
		w.store.After = w.store.Before
		crashed := until(func() { w.drain(committer()) })
		w.store.Before, w.store.After = nil, nil
		if _, err := w.tables().LoadTable(t.Context(), ident()); err == nil {
			if got := w.rows(ident()); !slices.Equal(got, want(0, 0, 2)) && !slices.Equal(got, want(0, 0, 2, 4)) {
				t.Fatalf("crash point %d: the table has %v", point, got)
			}
		}
		w.parts[0].AppendValues("bad", `{"carrier": "DL"}`)
		w.drain(committer())
		when := fmt.Sprintf("crash point %d, mounted %v: ", point, mounted)
		w.equal(when+"the table", w.rows(ident()), want(0, 0, 2, 5))
		w.equal(when+"the dead letters", w.rows(w.deadIdent()), want(0, 1, 3, 4))
		w.equal(when+"the old table", w.rows(old), want(0, 0, 2, 4))
		if all, err := w.tables().ListTables(t.Context(), ident().Namespace); len(all) != 4 || pending {
			t.Fatalf("%sthe tables are %v, and the origin is pending: %v; %v", when, all, pending, err)
		}
		if !crashed {
			return
		}
	}
}

// A file of the old table is missing. The new table waits for an operator, who can go on without
// it. A table that a user drops later does not get the history again.
func TestHistoryWithAMissingFileStops(t *testing.T) {
	w, pending := withHistory(t), false
	for _, f := range w.files() {
		if key, _ := w.fs().Key(f.FilePath()); f.Count() == 1 {
			_ = w.mem.Delete(t.Context(), key)
		}
	}
	committer := w.mount(6, &pending)
	c := committer()
	w.wantStop(c, "cannot copy the history")
	w.accept(c)
	w.drain(c)
	w.equal("the table", w.rows(ident()), want(0, 2, 4))
	if err := w.tables().DropTable(t.Context(), ident(), false); err != nil {
		t.Fatal(err)
	}
	w.drain(committer())
	w.equal("the next table", w.rows(ident()))
}

// A second restore undoes the first. The table gets the history from the table that the first one
// renamed, and nothing of the time in between.
func TestUndoneRestoreGetsTheFirstHistory(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real, w.clock = true, time.Now()
	w.commits(w.committer(), 5)
	texts := w.texts()
	w.restoreTo(time.Now(), 2)
	w.parts[0].AppendValues("x", "y", "z")
	w.drain(w.committer())
	w.restoreTo(time.Now(), 4)
	c := w.committer()
	c.cfg.History.CopyBytes = 1 // a file in each round
	c.cfg.History.Forks = func(_ context.Context, incarnation uint64) (map[int32]history.Fork, bool, error) {
		return map[int32]history.Fork{0: {End: map[uint64]record.Offset{1: 4, 2: 2}[incarnation], Base: 1, Pasts: w.forks[0].Pasts}}, true, nil
	}
	w.drain(c)
	w.equal("the table", w.texts(), texts[:4])
	w.equal("the table in between", w.rows(named("flights__before_restore_3")), want(0, upTo(5)...))
}

// A restore has brought a topic back whose names a later topic had taken, and has ended before it
// could rename the tables. The committer gives them their names back.
func TestCommitterReclaimsItsTables(t *testing.T) {
	w := withHistory(t)
	first, log := w.owner.Topic, w.parts[0]
	w.again()
	w.drain(w.committer())
	w.owner.Topic, w.parts[0] = first, log
	w.restoreTo(time.Now(), 6)
	w.drain(w.committer())
	w.equal("the table", w.rows(ident()), want(0, 0, 2, 4))
	w.equal("the dead letters", w.rows(w.deadIdent()), want(0, 1, 3, 5))
}

// A writer of the old table has listed another table's file. The broker does not copy it for them.
func TestHistoryCopiesNoForeignFile(t *testing.T) {
	w, pending := newWorld(t, 1, false), false
	w.real, w.clock = true, time.Now()
	w.commits(w.committer(), 1)
	const foreign = "s3://lake/warehouse/topics/theirs-1234/data/1.parquet"
	body, err := w.fs().Read(t.Context(), w.files()[0].FilePath())
	if err := errors.Join(err, w.fs().Write(t.Context(), foreign, body)); err != nil {
		t.Fatal(err)
	}
	w.engine(func(tx *icetable.Transaction) error {
		b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentData, foreign, ice.ParquetFile, nil, nil, nil, 1, int64(len(body)))
		if err != nil {
			return err
		}
		return tx.NewRowDelta(nil).AddRows(b.Build()).Commit(t.Context())
	})
	w.wantStop(w.mount(1, &pending)(), "outside the folder")
}

// A writer of the old table has listed another table's file as an equality delete. The rows that
// the copy lacks would tell the writer what that file has.
func TestHistoryAppliesNoForeignDeleteFile(t *testing.T) {
	w, pending := newWorld(t, 1, false), false
	w.real, w.clock = true, time.Now()
	w.commits(w.committer(), 1)
	const foreign = "s3://lake/warehouse/topics/theirs-1234/data/1.parquet"
	body, err := w.fs().Read(t.Context(), w.files()[0].FilePath())
	if err := errors.Join(err, w.fs().Write(t.Context(), foreign, body)); err != nil {
		t.Fatal(err)
	}
	w.engine(func(tx *icetable.Transaction) error {
		b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentEqDeletes, foreign, ice.ParquetFile, nil, nil, nil,
			w.files()[0].Count(), int64(len(body)))
		if err != nil {
			return err
		}
		return tx.NewRowDelta(nil).AddDeletes(b.EqualityFieldIDs([]int{1}).Build()).Commit(t.Context())
	})
	// So would the letters that a replay moves into a table with one row per key.
	letters := &deadLetterIndex{t: &snapshot.Table{Config: new(w.config().Config), Ident: ident(), Meta: w.load(ident())},
		byKey: map[[32]byte]deadLetterEntry{{}: {}}}
	if err := letters.readRows(t.Context()); !strings.Contains(fmt.Sprint(err), "outside the folder") {
		t.Errorf("the replay got %v", err)
	}
	w.wantStop(w.mount(1, &pending)(), "outside the folder")
}

// An engine's file with more rows than one batch is cut in the middle.
func TestHistoryCutsALargeFileOfAnEngine(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real, w.clock = true, time.Now()
	w.parts[0].AppendValues(slices.Repeat([]string{"v"}, 5000)...)
	w.drain(w.committer())
	waysToDelete["copy on write"](w, 0)
	w.deleteByValue(1)
	w.restoreTo(time.Now().Add(time.Second), 3000)
	w.drain(w.committer())
	w.equal("the table", w.rows(ident()), want(0, upTo(3000)[2:]...))
}

// The old table is in use, and behind the restored offsets. It passes further records before one of
// the rounds of the copy. Each record ends up in exactly one of the two new tables.
func TestHistoryOfAnAdvancingTableMissesNoDeadLetter(t *testing.T) {
	full := withHistory(t)
	for advanceAt, rounds := 0, 1; advanceAt < rounds; advanceAt++ {
		w, pending := full.clone(), false
		w.parts = []*icebergtest.Partition{icebergtest.NewPartition(w.owner.Topic, 0)}
		log := w.parts[0]
		log.Skip(6)
		live := w.committer()
		sources := []translate.Source{log}
		live.cfg.Sources, live.cfg.BucketEnd = func() []translate.Source { return sources }, func(record.PartitionID) record.Offset { return log.End() }
		log.AppendValues("bad", `{"carrier": "DL"}`)

		c := w.mount(8, &pending)()
		w.parts[0] = icebergtest.NewPartition(w.owner.Topic, 0)
		w.parts[0].Skip(6)
		w.parts[0].AppendValues("bad", `{"carrier": "DL"}`)
		c.cfg.Ident, c.tables.Main.Ident, c.cfg.History.CopyBytes = named("copy"), named("copy"), 1 // a file in each round
		for rounds = 0; pending; rounds++ {
			if rounds == advanceAt {
				w.drain(live)
			}
			if _, err := c.RunOnce(t.Context()); err != nil {
				t.Fatal(err)
			}
		}
		w.drain(c)
		when := fmt.Sprintf("after an advance before round %d, ", advanceAt)
		w.equal(when+"the table", w.rows(named("copy")), want(0, 0, 2, 4, 7))
		w.equal(when+"the dead letters", w.rows(named("copy"+snapshot.DeadSuffix)), want(0, 1, 3, 5, 6))
	}
}
