package commit

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/server"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/tablefile"
)

// hostileHead makes a snapshot with this parent and manifest list the head of main, as a user can.
func (w *world) hostileHead(c *Committer, parent int64, list string) {
	w.t.Helper()
	m := c.tables.Main.Meta
	if _, _, err := w.tables().CommitTable(w.t.Context(), ident(), nil, []icetable.Update{
		icetable.NewAddSnapshotUpdate(&icetable.Snapshot{SnapshotID: 7, ParentSnapshotID: &parent, SequenceNumber: m.LastSequenceNumber() + 1,
			TimestampMs: m.LastUpdatedMillis() + 1, ManifestList: list, Summary: &icetable.Summary{Operation: icetable.OpAppend}}),
		icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, 7, icetable.BranchRef, 0, 0, 0),
	}); err != nil {
		w.t.Fatal(err)
	}
}

// Another catalog has accepted a snapshot that is its own parent. The table stops, and an operator
// can resume it.
func TestSnapshotThatIsItsOwnParentStopsTheTable(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	w.parts[0].AppendValues("x")
	w.drain(c)
	w.hostileHead(c, 7, c.tables.Main.Meta.CurrentSnapshot().ManifestList)
	w.parts[0].AppendValues("y")
	c = w.committer()
	var stopped *snapshot.StoppedError
	if _, err := c.RunOnce(t.Context()); !errors.As(err, &stopped) || c.tables.Main.HasAncestor(8) {
		t.Fatalf("the round: %v", err)
	}
	if err := c.Resolve(t.Context(), snapshot.Accept); err != nil {
		t.Fatal(err)
	}
	w.drain(c)
	w.maintain(c, maintain.Job{Kind: maintain.JobExpire, Keep: 1, OlderThan: new(time.Duration)})
	w.equal("the table", w.rows(ident()), want(0, 0, 1))
}

// A malformed manifest list fails the table's rounds. A restore that must remove rows sets the
// table aside, and does not fail.
func TestMalformedListFailsOnlyItsTable(t *testing.T) {
	w := newWorld(t, 1, false)
	c := w.committer()
	w.parts[0].AppendValues("x")
	w.drain(c)
	list := c.tables.Main.Meta.Location() + "/metadata/hostile.avro"
	if err := w.fs().Write(t.Context(), list, []byte("Obj\x01")); err != nil {
		t.Fatal(err)
	}
	w.hostileHead(c, snapshot.Head(c.tables.Main.Meta), list)
	w.parts[0].AppendValues("y")
	if _, err := w.committer().RunOnce(t.Context()); !errors.Is(err, tablefile.ErrRefused) {
		t.Errorf("the round: %v", err)
	}
	if err := w.truncate(snapshot.PartitionOffsets{0: 0}); !errors.Is(err, tablefile.ErrRefused) {
		t.Errorf("the truncation: %v", err)
	}
}

// Other tables are inside the table's data/, or have the same folder. Their files are no orphans.
func TestCleanSparesOtherTables(t *testing.T) {
	for place, orphanGoes := range map[string]bool{"/data/inner": true, "/data": true, "": false} {
		w := newWorld(t, 1, false)
		w.real = true
		c := w.committer()
		if place == "" { // the bucket shows the others
			c.cfg.Maintain.OtherFolders = w.tables().(*server.Server).OtherFolders
		}
		w.parts[0].AppendValues("x")
		w.drain(c)
		location := c.tables.Main.Meta.Location()
		other := catalog.CreateRequest{Ident: catalog.Ident{Namespace: ident().Namespace, Name: "other"},
			Schema: c.tables.Main.Meta.CurrentSchema(), Location: location + place}
		_, err := w.tables().CreateTable(t.Context(), other)
		theirs, orphan := other.Location+"/data/theirs.parquet", location+"/data/orphan.parquet"
		if err := errors.Join(err, w.fs().Write(t.Context(), theirs, []byte("x")), w.fs().Write(t.Context(), orphan, []byte("x"))); err != nil {
			t.Fatal(err)
		}
		w.clock = w.clock.Add(2 * maintain.OrphanAge)
		w.maintain(c, maintain.Job{Kind: maintain.JobClean, Now: true})
		if _, err := w.fs().Read(t.Context(), theirs); err != nil {
			t.Errorf("a file of the table at %q: %v", place, err)
		}
		if _, err := w.fs().Read(t.Context(), orphan); (err != nil) != orphanGoes {
			t.Errorf("the orphan, with a table at %q: %v", place, err)
		}
	}
}

// While a round hangs, Configure returns, and the loop says since when it is busy.
func TestConfigureDoesNotWaitForARound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, false)
		l := start(t, w, LoopConfig{})
		synctest.Wait()
		hang, began := make(chan struct{}), time.Now()
		go func() { _ = l.do(t.Context(), operator, func(context.Context) error { <-hang; return nil }) }()
		synctest.Wait()
		topic := w.topic
		topic.PartitionSpec = "("
		l.Configure(topic)
		if since, busy := l.BusySince(); !busy || !since.Equal(began) {
			t.Errorf("busy: %v, since %v", busy, since)
		}
		close(hang)
		time.Sleep(tickEvery)
		synctest.Wait()
		_, err := l.Status()
		if _, busy := l.BusySince(); busy || err == nil || !strings.Contains(err.Error(), "stopped") {
			t.Errorf("busy: %v; the round with the new properties: %v", busy, err)
		}
	})
}

// An engine commits to a branch of an empty table, which leaves main as the committer knows it. The
// committer's first snapshot must get a higher sequence number, or no broker could read the table.
func TestFirstSnapshotFollowsThoseOfBranches(t *testing.T) {
	w := newWorld(t, 1, false)
	w.real = true
	c := w.committer()
	w.drain(c)
	if _, _, err := w.tables().CommitTable(t.Context(), ident(), nil, []icetable.Update{
		icetable.NewAddSnapshotUpdate(&icetable.Snapshot{SnapshotID: 7, SequenceNumber: 1000, TimestampMs: c.tables.Main.Meta.LastUpdatedMillis(),
			ManifestList: c.tables.Main.Meta.Location() + "/metadata/audit.avro", Summary: &icetable.Summary{Operation: icetable.OpAppend}}),
		icetable.NewSetSnapshotRefUpdate("audit", 7, icetable.BranchRef, 0, 0, 0),
	}); err != nil {
		t.Fatal(err)
	}
	w.parts[0].AppendValues("x")
	w.drain(c)
	w.equal("the table", w.rows(ident()), want(0, 0))
}

// A user stores more files than a clean may keep in memory. Two cleans delete them, and no others.
func TestCleanTakesManyOrphansInParts(t *testing.T) {
	const orphans = 32_000
	w := newWorld(t, 1, false)
	c := w.committer()
	w.parts[0].AppendValues("x")
	w.drain(c)
	for i := range orphans {
		if err := w.fs().Write(t.Context(), fmt.Sprintf("%s/data/z%05d%0930d", c.tables.Main.Meta.Location(), i, 0), []byte("x")); err != nil {
			t.Fatal(err)
		}
	}
	w.clock = w.clock.Add(2 * maintain.OrphanAge)
	job := maintain.Job{Kind: maintain.JobClean, Now: true}
	if first, second := w.maintain(c, job), w.maintain(c, job); !first.More || second.More || first.Files+second.Files != orphans {
		t.Errorf("the cleans report %+v and %+v of %d orphans", first, second, orphans)
	}
	w.equal("the table", w.rows(ident()), want(0, 0))
}

// The first part of the listing has the table's data file, and orphans of just under 32 MiB. So the
// same clean goes on to the second part, which has more orphans and the table's manifests.
func TestOneCleanPassesOverSeveralParts(t *testing.T) {
	const orphans, inFirstPart, partBytes = 30_000, 28_999, 32 << 20
	w := newWorld(t, 1, false)
	c := w.committer()
	w.parts[0].AppendValues("x")
	w.drain(c)
	for i := range orphans {
		location := fmt.Sprintf("%s/data/z%05d", c.tables.Main.Meta.Location(), i)
		key, err := w.fs().Key(location)
		location += strings.Repeat("0", (partBytes-1+i)/inFirstPart-tablefs.LocationBytes-len(key))
		if err := errors.Join(err, w.fs().Write(t.Context(), location, []byte("x"))); err != nil {
			t.Fatal(err)
		}
	}
	w.clock = w.clock.Add(2 * maintain.OrphanAge)
	if r := w.maintain(c, maintain.Job{Kind: maintain.JobClean, Now: true}); r.More || r.Files != orphans {
		t.Errorf("the clean reports %+v of %d orphans", r, orphans)
	}
	w.equal("the table", w.rows(ident()), want(0, 0))
}

// A user's snapshots list many manifests with short names, each of which takes far more memory.
func TestShortLocationsOfManifestsCount(t *testing.T) {
	const listed = 1000
	w := newWorld(t, 1, false)
	var manifests []ice.ManifestFile
	for i := range listed {
		manifests = append(manifests, ice.NewManifestFile(2, fmt.Sprint(i), 1, 0, 1).Build())
	}
	var list bytes.Buffer
	s := icetable.Snapshot{ManifestList: w.fs().Root + "/list.avro"}
	err := ice.WriteManifestList(2, &list, 1, nil, new(int64(1)), 0, manifests)
	if err := errors.Join(err, w.fs().Write(t.Context(), s.ManifestList, list.Bytes())); err != nil {
		t.Fatal(err)
	}
	kept := 0
	for _, err := range w.fs().Manifests(t.Context(), []icetable.Snapshot{s}, 20*listed) {
		if kept++; err != nil {
			t.Fatal(err)
		}
	}
	if kept == 0 || kept > listed/5 {
		t.Errorf("%d locations fit into %d bytes", kept, 20*listed)
	}
}

// Before the first record, an engine adds a column whose comment reads like a note of the broker.
func TestCommentOfAnEmptyTableIsNoNote(t *testing.T) {
	for _, note := range []string{"", `the values' field "_file"`} {
		w := newWorld(t, 1, false)
		table := w.committer().tables.Main
		first := append(columns.DeadLetterSchema().Fields(), ice.NestedField{ID: 90, Name: "_file__string", Type: ice.PrimitiveTypes.String, Doc: note})
		if err := errors.Join(table.Config.EnsureNamespace(t.Context()), table.Create(t.Context(), ice.NewSchema(0, first...), nil, nil)); err != nil {
			t.Fatal(err)
		}
		forged := ice.NewSchema(1, append(w.load(ident()).CurrentSchema().Fields(),
			ice.NestedField{ID: 100, Name: "c", Type: ice.PrimitiveTypes.Float64, Doc: "widened from int with the field id 99"})...)
		updates := []icetable.Update{icetable.NewAddSchemaUpdate(forged), icetable.NewSetCurrentSchemaUpdate(-1)}
		meta, _, err := w.tables().CommitTable(t.Context(), ident(), nil, updates)
		if err != nil || columns.PlanRetyping(forged) == nil {
			t.Fatalf("the test has no forged note: %v", err)
		}
		if plan := columns.PlanRetyping(snapshot.Schema(meta)); plan != nil {
			t.Errorf("the comment counts as %+v", plan.Pairs)
		}
		if c, _ := snapshot.Schema(meta).FindFieldByName("_file__string"); c.Doc != note {
			t.Errorf("the note %q has become %q", note, c.Doc)
		}
	}
}
