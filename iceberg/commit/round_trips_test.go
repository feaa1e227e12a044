package commit

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/catalog/server"
	"tidewater/iceberg/icebergtest"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/translate"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
)

// countingWorld is a world with our own catalog that counts round trips to the store.
type countingWorld struct {
	*world
	trips *icebergtest.RoundTrips
}

func newCountingWorld(t *testing.T, partitions int) countingWorld {
	w := countingWorld{newWorld(t, partitions, false), &icebergtest.RoundTrips{}}
	w.real, w.store.Before = true, w.trips.Request
	w.requests = w.trips.Concurrent
	return w
}

func (w countingWorld) atMost(limit int, name string, operation func()) {
	w.t.Helper()
	n := w.trips.Of(operation)
	if w.t.Logf("%s: %d round trips", name, n); n > limit {
		w.t.Errorf("want at most %d", limit)
	}
}

// A small commit writes all its files together, then the pointer, and then checks the one before.
func TestSmallCommitTakesThreeRoundTrips(t *testing.T) {
	for name, topic := range map[string]Topic{
		"appends":    {},
		"partitions": {PartitionSpec: "(bucket(8, kafka_offset))"},
		"upserts":    {Upsert: mode.ByKey{}, Invalid: translate.Fail},
		"vectors":    {Upsert: mode.ByKey{}, Invalid: translate.Fail, FormatVersion: 3},
	} {
		w := newCountingWorld(t, 1)
		topic.Mode = mode.KeyValue{}
		w.topic = topic
		c := w.committer()
		for round := range 7 {
			w.drain(c)
			for key := range 20 - round { // each earlier file keeps a row
				w.parts[0].Append(icebergtest.Rec{Key: fmt.Append(nil, key), Value: []byte("v")})
			}
		}
		limit := 3
		if topic.FormatVersion == 3 {
			limit++ // only the stored manifest list has the row ids
		}
		w.atMost(limit, name, func() { w.drain(c) })
	}
}

// No commit refers to a file that the bucket lacks, whichever upload fails, and the table has each
// row once afterwards.
func TestCommitWaitsForAllItsFiles(t *testing.T) {
	for _, external := range []bool{false, true} {
		for _, file := range []string{".parquet", "-m.avro", "/snap-", ".metadata.json"} {
			w := newWorld(t, 1, false)
			w.real, w.external = true, external
			c := w.committer()
			w.parts[0].AppendValues("a")
			w.drain(c)
			w.parts[0].AppendValues("b")
			w.store.Rule = func(call objstore.Call) (e objstore.Effect) {
				if call.Op == objstore.OpPutIfAbsent && strings.Contains(call.Key, file) {
					e.Err = objstore.ErrUnavailable
				}
				return e
			}
			for range 3 {
				if _, err := c.RunOnce(t.Context()); !errors.Is(err, objstore.ErrUnavailable) {
					t.Fatalf("without %s: %v", file, err)
				}
				w.equal("the table without "+file, w.rows(ident()), want(0, 0))
			}
			w.store.Rule = nil
			w.drain(c)
			w.equal("the table", w.rows(ident()), want(0, 0, 1))
		}
	}
}

// Maintenance reads the files of a table with a hundred snapshots together.
func TestMaintenanceTakesFewRoundTrips(t *testing.T) {
	w := newCountingWorld(t, 1)
	c := w.committer()
	for range 100 {
		w.parts[0].AppendValues("v")
		w.drain(c)
	}
	check := func(_ any, err error) {
		if err != nil {
			t.Fatal(err)
		}
	}
	check(nil, w.fs().Write(t.Context(), c.tables.Main.Meta.Location()+"/data/orphan.parquet", []byte("x")))
	c = w.committer()
	w.atMost(7, "start", func() { w.drain(c) })
	w.atMost(18, "merge", func() { w.merge(c) })
	w.atMost(11, "expiry", func() { check(c.Maintain(t.Context(), maintain.Job{Kind: maintain.JobExpire})) })
	w.clock = w.clock.Add(2 * maintain.OrphanAge)
	w.atMost(22, "orphans", func() { check(c.Maintain(t.Context(), maintain.Job{Kind: maintain.JobClean, Now: true})) })
	w.equal("the table", w.rows(ident()), want(0, upTo(100)...))

	tables := w.tables().(*server.Server)
	check(nil, tables.DropTable(t.Context(), ident(), true))
	w.atMost(28, "purge", func() { check(tables.Purge(t.Context(), 0)) })
	page, err := w.mem.List(t.Context(), "", "", 1000)
	check(nil, err)
	for _, o := range page.Objects {
		if path.Ext(o.Key) != "" {
			t.Errorf("the purge has left %s", o.Key)
		}
	}
}

// coldSource is a partition that has left the disk. Its first read takes three requests.
type coldSource struct {
	translate.Source
	trips  *icebergtest.RoundTrips
	cached bool
	// elected gives the partition a later leader epoch.
	elected bool
}

func (s *coldSource) Offsets() (logio.Offsets, error) {
	o, err := s.Source.Offsets()
	if o.LocalLogStart = o.HighWatermark; s.elected {
		o.Epoch++
	}
	return o, err
}

func (s *coldSource) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	if !s.cached {
		s.cached, s.trips.N = true, s.trips.N+3
	}
	return s.Source.Read(ctx, r)
}

// A round does not wait for one cold partition after the other, nor does the comparison of table
// and log after a change of leaders.
func TestColdPartitionsAreReadTogether(t *testing.T) {
	w := newCountingWorld(t, 500)
	c := w.committer()
	w.drain(c)
	for _, elected := range []bool{false, true} {
		var sources []translate.Source
		for _, p := range w.parts {
			p.AppendValues("v")
			sources = append(sources, &coldSource{Source: p, trips: w.trips, elected: elected})
		}
		c.cfg.Sources = func() []translate.Source { return sources }
		w.atMost(51, fmt.Sprint("new leaders: ", elected), func() { w.drain(c) })
	}
	if n := len(w.rows(ident())); n != 1000 {
		t.Errorf("the table has %d rows", n)
	}
}

// A reader has its answer before old snapshots are removed, and they are removed all the same.
func TestReaderDoesNotWaitForExpiry(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, false)
		deletes := make(chan struct{})
		w.store.Before = func(call objstore.Call) {
			if call.Op == objstore.OpDelete {
				<-deletes
			}
		}
		c := w.committer()
		c.cfg.Now, c.cfg.Maintain.SnapshotsMin, c.cfg.Maintain.SnapshotsMax = time.Now, 2, 2
		l := newLoop(t, c, LoopConfig{TargetLag: 1e6 * time.Hour})
		for range 2 + expireBatch {
			offset(w)
			if err := freshen(t, l, Demand{}); err != nil {
				t.Error(err)
			}
			synctest.Wait()
		}
		close(deletes)
		synctest.Wait()
		if s, _ := l.Status(); s.Expired != expireBatch {
			t.Errorf("%d snapshots were removed", s.Expired)
		}
	})
}

// A table commits smaller amounts for a while after a load.
func TestTableWithReadersGathersLess(t *testing.T) {
	for pause, commits := range map[time.Duration]int64{0: 2, readersExpected: 1} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1, false)
			offset(w)
			l := start(t, w, LoopConfig{TargetLag: 1e6 * time.Hour, GatherBytes: 1 << 20})
			if err := freshen(t, l, Demand{}); err != nil {
				t.Fatal(err)
			}
			time.Sleep(pause)
			w.parts[0].AppendTxn(1, slices.Repeat([]icebergtest.Rec{{Value: make([]byte, 4000)}}, 100)...)
			w.parts[0].EndTxn(1, false)
			time.Sleep(4 * backlogCheckEvery)
			if s, _ := l.Status(); s.Commits != commits {
				t.Errorf("%v after a load: %d commits, want %d", pause, s.Commits, commits)
			}
		})
	}
}
