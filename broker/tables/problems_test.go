package tables

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/worker"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
)

func testLoop(t *testing.T, c *commit.Committer) *commit.Loop {
	return commit.NewLoop(t.Context(), c, commit.LoopConfig{Scheduler: scheduler.New(scheduler.Config{}), TargetLag: time.Hour})
}

// hangingCatalog ignores the context, as an endless loop does.
type hangingCatalog struct {
	catalog.Catalog
	until chan struct{}
}

func (h hangingCatalog) LoadTable(context.Context, catalog.Ident) (*catalog.Table, error) {
	<-h.until
	return nil, catalog.ErrUnavailable
}

// A round that does not end is a problem, and holds up neither a stop nor the broker's shutdown.
func TestRoundThatDoesNotEndHoldsUpNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		id, hang := record.TopicID{1}, make(chan struct{})
		c, err := commit.New(commit.Config{
			Config: snapshot.Config{
				Catalog: hangingCatalog{until: hang}, FS: tablefs.FS{Store: objstore.NewMem(time.Now), Root: "s3://lake"},
				Ident: Ident("orders", "topics"), Owner: snapshot.Owner{Topic: id}, Now: time.Now,
				Random:  func() uint64 { return 1 },
				Sources: func() []translate.Source { return nil },
			},
			Topic:     commit.Topic{Mode: mode.KeyValue{}},
			BucketEnd: func(record.PartitionID) record.Offset { return 0 },
		})
		if err != nil {
			t.Fatal(err)
		}
		one := &tableWriter{id: id, ident: Ident("orders", "topics"), loop: testLoop(t, c), release: func() {}}
		one.loop.Tick(time.Now())
		tables := &Tables{cfg: Config{Log: slog.New(slog.DiscardHandler)}, topics: map[record.TopicID]*tableWriter{id: one},
			ending: map[chan struct{}]catalog.Ident{}}
		synctest.Wait()
		if got := tables.failing(time.Now()); len(got) != 0 {
			t.Errorf("at once: %v", got)
		}
		if got := tables.failing(time.Now().Add(2 * busyMax)); len(got) != 1 || !strings.Contains(got[0].Cause, "topics.orders has not ended") {
			t.Errorf("later: %v", got)
		}
		began := time.Now()
		ended := tables.stop(id)
		if tables.Close(); time.Since(began) != endWait {
			t.Errorf("stop and Close took %v", time.Since(began))
		}
		close(hang)
		<-ended
	})
}

// The problem of a table whose worker keeps crashing has the offset, and a way past it.
func TestRepeatedCrashIsAProblemWithItsOffset(t *testing.T) {
	p := failure(Ident("orders", "topics"), &worker.CrashError{Batch: &translate.Position{Partition: 2, Offset: 71}})
	if !strings.Contains(p.Cause, "topics.orders is stopped") || !strings.Contains(p.Cause, "partition 2 from offset 71") ||
		!strings.Contains(p.Remedy, "trim") {
		t.Errorf("got %+v", p)
	}
}

func TestProblemNamesAStoppedTableOnce(t *testing.T) {
	ident := Ident("orders", "topics")
	if p := failure(ident, &snapshot.StoppedError{Table: ident, Reason: "why"}); p.Cause != "table topics.orders is stopped: why" {
		t.Errorf("got %+v", p)
	}
}

// The status shows only the first problems, so a table that fails comes before all others.
func TestFailingTableIsTheFirstProblem(t *testing.T) {
	failing := failure(Ident("orders", "topics"), context.DeadlineExceeded)
	tables := &Tables{unstarted: map[record.TopicID]tableProblem{{}: {Problem: failing}}}
	tables.opened.Store(&openedWarehouse{})
	tables.Final.gaps = []missingRecords{{time.Now(), "a table lacks records"}}
	if got := tables.Problems(); len(got) != 2 || got[0].Cause != failing.Cause {
		t.Errorf("the problems are %v", got)
	}
}

// The notices of missing records, of moved keys, and in a table's properties end by themselves.
func TestNoticesEnd(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a, b := icebergtest.NewPartition(record.TopicID{1}, 0), icebergtest.NewPartition(record.TopicID{1}, 1)
		a.Append(icebergtest.Rec{Time: 1, Key: []byte("k"), Value: []byte("a")})
		l, tables := startTable(t, objstore.NewMem(time.Now), commit.Topic{Mode: mode.KeyValue{}, Upsert: mode.ByKey{}}, a, b)
		tickFor(l, time.Hour)
		began := time.Now()
		notice := icetable.NewSetPropertiesUpdate(map[string]string{snapshot.PropertyNotice: snapshot.NoticeText(began, "a column is split")})
		if _, _, err := tables.CommitTable(t.Context(), Ident("t", "topics"), nil, []icetable.Update{notice}); err != nil {
			t.Fatal(err)
		}
		b.Append(icebergtest.Rec{Time: 2, Key: []byte("k"), Value: []byte("b")})
		writers, final := []*tableWriter{{loop: l}}, FinalCommit{gaps: []missingRecords{{began.Add(2 * time.Hour), "a table lacks records"}}}
		for _, c := range []struct{ hours, gaps, keys, own int }{{3, 1, 1, 1}, {4, 0, 1, 1}, {23, 0, 1, 1}, {26, 0, 0, 1}, {167, 0, 0, 1}, {169, 0, 0, 0}} {
			now := began.Add(time.Duration(c.hours) * time.Hour)
			tickFor(l, time.Until(now))
			gaps, own := final.problems(now), notices(writers, now)
			keys := slices.DeleteFunc(keyProblems(writers, now), func(p problem.Problem) bool { return !strings.Contains(p.Cause, "several partitions") })
			if len(gaps) != c.gaps || len(keys) != c.keys || len(own) != c.own {
				t.Errorf("want %+v, got %v, %v and %v", c, gaps, keys, own)
			}
			// Later commits must not renew a notice.
			a.Append(icebergtest.Rec{Time: 3, Key: []byte("other"), Value: []byte("c")})
		}
	})
}
