package commit

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/limit/turns"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

const strictFlight = `{"type": "object", "properties": {"flight": {"type": "integer"}}, "required": ["flight"], "additionalProperties": false}`

// withLetters returns a topic with five dead letters in two partitions. Its settings have changed,
// and all letters but that at offset 2 of partition 0 fit them.
func withLetters(t *testing.T) *world { return newWorld(t, 2, false).addLetters() }

func (w *world) addLetters() *world {
	c := w.auto(strictFlight).committer()
	w.parts[1].AppendValues(`{"flight": "x"}`)
	w.commitEach(c, `{"flight": 1}`, `{"flight": "UA1", "gate": 7}`, `bad`)
	w.parts[0].AppendValues(`{"flight": 1.5, "gate": 8}`, `{"flight": 2}`, `{"flight": [true]}`)
	w.drain(c)
	w.equal("dead letters", w.rows(w.deadIdent()), want(0, 1, 2, 3, 5), want(1, 0))
	return w.auto("")
}

// replay runs a replay to its end, and returns the sum of its reports.
func (w *world) replay(c *Committer) (total maintain.Report, _ error) {
	if _, err := c.RunOnce(w.t.Context()); err != nil {
		return total, err
	}
	for step := range 20 {
		r, err := c.Maintain(w.t.Context(), maintain.Job{Kind: maintain.JobReplay, Continue: step > 0})
		if total.Letters, total.Left = total.Letters+r.Letters, r.Left; err != nil || !r.Running {
			return total, err
		}
	}
	return total, errors.New("the replay does not end")
}

func (w *world) wantReplay(c *Committer, moved, left int64) {
	w.t.Helper()
	if r, err := w.replay(c); err != nil || r.Letters != moved || r.Left != left {
		w.t.Fatalf("the replay has moved %d letters and left %d, want %d and %d: %v", r.Letters, r.Left, moved, left, err)
	}
}

// Letters that fit become rows, with new columns and a retyping. The others stay.
func TestReplayMovesTheLettersThatFit(t *testing.T) {
	w := withLetters(t)
	c := w.committer()
	w.wantReplay(c, 4, 1)
	w.wantReplay(c, 0, 1)
	w.commitEach(c, `{"flight": 3}`)
	w.wantValues(2)
	w.equal("dead letters", w.rows(w.deadIdent()), want(0, 2))
}

// A writer can put megabytes of statistics into each entry.
func TestReplayKeepsNoStatisticsOfItsFiles(t *testing.T) {
	w := withLetters(t)
	letters := scan.At(w.fs(), w.deadIdent(), w.load(w.deadIdent()))
	parts, _, err := new(letterReplay).choose(t.Context(), letters)
	if err != nil || len(parts) == 0 || len(parts[0].LowerBoundValues()) > 0 {
		t.Errorf("a step keeps %d files, or their bounds: %v", len(parts), err)
	}
}

// A writer has listed another table's file as rows. A replay does not search it for offsets.
func TestReplayReadsNoForeignFile(t *testing.T) {
	w := newWorld(t, 2, false)
	w.real, w.clock = true, time.Now()
	w.addLetters()
	const foreign = "s3://lake/warehouse/topics/theirs-1234/data/1.parquet"
	own := w.files()[0]
	body, err := w.fs().Read(t.Context(), own.FilePath())
	if err := errors.Join(err, w.fs().Write(t.Context(), foreign, body)); err != nil {
		t.Fatal(err)
	}
	w.engine(func(tx *icetable.Transaction) error {
		b, err := ice.NewDataFileBuilder(*ice.UnpartitionedSpec, ice.EntryContentData, foreign, ice.ParquetFile, nil, nil, nil, own.Count(), int64(len(body)))
		if err != nil {
			return err
		}
		return tx.NewRowDelta(nil).AddRows(b.Build()).Commit(t.Context())
	})
	// With the old schema no letter fits, so no retyping reads the file.
	if _, err := w.replay(w.auto(strictFlight).committer()); err == nil || !strings.Contains(err.Error(), "outside the folder") {
		t.Errorf("got %v", err)
	}
	// Nor does a removal, whose success would tell that the file has no such offsets.
	cfg := w.config()
	table := &snapshot.Table{Config: &cfg.Config, Ident: ident(), Meta: w.load(ident())}
	_, err = table.PlanRemoval(t.Context(), &snapshot.Rewriter{Ends: map[int32]record.Offset{0: 1000}}, func([]*scan.Part) error { return nil })
	if err == nil || !strings.Contains(err.Error(), "outside the folder") {
		t.Errorf("the removal got %v", err)
	}
	// Nor do the reads of a restore, a resolve and a writer's start.
	_, errMax := table.Rows().MaxOffsets(t.Context(), func(int32, int64) bool { return true })
	for _, err := range []error{errMax, table.Rows().OffsetsBetween(t.Context(), 0, 0, 1000, func(int64) {})} {
		if !needsOperator(err) || !strings.Contains(err.Error(), "outside the folder") {
			t.Errorf("a read of offsets got %v", err)
		}
	}
}

// A row from a replay has the key, the headers and the time of its record. Empty is not null.
func TestReplayKeepsTheWholeRecord(t *testing.T) {
	texts := func(fixed string) []string {
		w := newWorld(t, 1, false).auto(fixed)
		value := []byte(`{"flight": "x"}`)
		w.parts[0].Append(icebergtest.Rec{Time: 1234, Key: []byte("k"), Value: value,
			Headers: []record.Header{{Key: "a", Value: []byte("v")}, {Key: "", Value: []byte{}}, {Key: "a"}}})
		w.parts[0].Append(icebergtest.Rec{Time: -1, Key: []byte{}, Value: value}, icebergtest.Rec{Time: -1, Value: value})
		w.drain(w.committer())
		if _, err := w.auto("").replay(w.committer()); err != nil {
			t.Fatal(err)
		}
		var columns []string
		for _, name := range []string{"kafka_offset", "kafka_timestamp", "kafka_key", "kafka_headers"} {
			columns = append(columns, w.column(ident(), name))
		}
		return columns
	}
	if replayed, direct := fmt.Sprint(texts(strictFlight)), fmt.Sprint(texts("")); replayed != direct || !strings.Contains(direct, "0,1,2") {
		t.Errorf("after a replay, the table has\n%s, want\n%s", replayed, direct)
	}
}

// After a crash or a lost reply at any call, each record is in exactly one of the tables once a
// committer has run. A second replay completes the first.
func TestInterruptedReplayIsExactlyOnce(t *testing.T) {
	for _, lostReply := range []bool{false, true} {
		for n, interrupted := 1, true; interrupted; n++ {
			w, calls := withLetters(t), 0
			c := w.committer()
			w.drain(c)
			if lostReply {
				w.catalog.After = func(string) error {
					if calls++; calls == n {
						return errors.New("the connection was lost")
					}
					return nil
				}
			} else {
				// A crash at a read of the store leaves the same as one at the next write.
				w.catalog.Before = func(string) error {
					if calls++; calls >= n {
						panic(crash{})
					}
					return nil
				}
				w.store.Before = func(call objstore.Call) {
					if call.Op == objstore.OpPut {
						_ = w.catalog.Before("")
					}
				}
			}
			if until(func() { _, _ = w.replay(c) }) || !lostReply {
				c = w.committer()
			}
			interrupted, w.catalog.Before, w.catalog.After, w.store.Before = calls >= n, nil, nil, nil
			w.drain(c)
			both := append(w.rows(ident()), w.rows(w.deadIdent())...)
			w.equal(fmt.Sprintf("both tables after call %d", n), sorted(both), want(0, upTo(6)...), want(1, 0))
			if r, err := w.replay(c); err != nil || r.Left != 1 {
				t.Fatalf("call %d: %+v, %v", n, r, err)
			}
			w.wantValues(2)
		}
	}
}

// Letters that a rollback brings back get no second row. Nor do those of two committers at once.
func TestReplayedLettersGetNoSecondRow(t *testing.T) {
	w := withLetters(t)
	before := w.load(w.deadIdent()).CurrentSnapshot().SnapshotID
	first, second := w.committer(), w.committer()
	w.commitEach(second, `{"flight": "now it has a column"}`)
	// The second committer has checked which letters have rows, when the first one runs.
	w.catalog.Before = func(method string) error {
		if method == "commit" {
			w.catalog.Before = nil
			w.wantReplay(first, 4, 1)
		}
		return nil
	}
	if _, err := w.replay(second); err == nil {
		t.Error("both committers have replayed")
	}
	w.wantValues(2)
	w.rollBack(w.deadIdent(), before)
	w.wantReplay(w.committer(), 0, 1)
	w.wantValues(2)
}

// A letter of a round that has not reached the topic's table stays, because that round skips it.
func TestReplayLeavesLettersAheadOfTheTable(t *testing.T) {
	w := withLetters(t).auto(strictFlight)
	w.parts[0].AppendValues(`{"flight": "late"}`)
	commits := 0
	w.catalog.Before = func(method string) error {
		if method == "commit" {
			if commits++; commits > 1 {
				panic(crash{})
			}
		}
		return nil
	}
	until(func() { w.drain(w.committer()) })
	w.catalog.Before, w.bucket = nil, map[int32]record.Offset{0: 6, 1: 1}
	c := w.auto("").committer()
	w.wantReplay(c, 4, 2)
	w.bucket = nil
	w.wantReplay(c, 1, 1)
	w.wantValues(2)
}

// A restore to a time before a replay takes it back in both tables. A later one keeps it.
func TestRestoreAroundAReplay(t *testing.T) {
	for _, before := range []bool{true, false} {
		w := newWorld(t, 2, false)
		w.real = true // our catalog notes the time of each change
		w.addLetters()
		at := w.moment()
		if w.wantReplay(w.committer(), 4, 1); !before {
			at = w.moment()
		}
		w.restoreTo(at, 6, 1)
		w.drain(w.committer())
		rows, letters := w.rows(ident()), w.rows(w.deadIdent())
		w.equal("both tables", sorted(append(rows, letters...)), want(0, upTo(6)...), want(1, 0))
		if before != (len(letters) == 5) {
			t.Errorf("before the replay: %v; the dead letters are %v", before, letters)
		}
	}
}

func sorted(s []string) []string { return slices.Sorted(slices.Values(s)) }

// A writer can replace a file of letters after the first pass has counted them.
func TestSearchForLastRecordsReservesItsLetters(t *testing.T) {
	w, pool := newWorld(t, 1, false), turns.NewPool(128<<20)
	w.parts[0].AppendValues(slices.Repeat([]string{"v"}, 1024)...)
	w.drain(w.committer())
	cfg := w.config()
	cfg.Topic.Upsert = mode.ByKey{}
	// The rows have the columns of letters.
	table, r := &snapshot.Table{Config: &cfg.Config, Ident: ident(), Meta: w.load(ident())}, &letterReplay{cfg: &cfg}
	parts, err := table.Rows().Parts(t.Context())
	if err == nil {
		_, err = r.replayable(pool.WithJob(t.Context(), func() string { return "" }), table, table.Rows(), slices.Repeat(parts, 16))
	}
	if err != nil || pool.Used() != 16*1024*letterBytes {
		t.Errorf("reserved %d bytes: %v", pool.Used(), err)
	}
}
