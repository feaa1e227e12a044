package restored

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"tidewater/broker/log/partition"
	"tidewater/broker/log/segment"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// tornCluster has eight committed transactions of one producer in log 0, each followed by a plain
// record. All but the last are in segments of their own, and the older segments are in pages. Log 1
// ends in the middle of the third transaction.
func tornCluster(t *testing.T) *archivetest.Cluster {
	c := archivetest.NewCluster(t, 2)
	c.EntriesMax = 4
	c.Boot(c.Mem)
	for n, l := range c.Logs {
		l.Producers = func(end record.Offset) []byte { return replayBytes(t, c, n, nil, l.Bytes(0, end), end).Snapshot }
	}
	add := func(l *archivetest.Log, b record.Builder, value string) record.Offset {
		b.Add(c.Clock.UnixMilli(), nil, []byte(value))
		batch, err := b.Build(0)
		must(t, err)
		return l.AppendBatch(batch)
	}
	for i := range int32(8) {
		began := c.Clock.UnixMilli()
		for n, l := range c.Logs {
			if n == 1 && i > 2 {
				continue
			}
			first := add(l, record.Builder{Transactional: true, Producer: &record.Producer{ID: 7, Sequence: i}}, fmt.Sprint("t", i))
			if n == 1 && i == 2 {
				l.Open = []logio.OpenTransaction{{ProducerID: 7, FirstOffset: first, Began: began}}
				continue
			}
			marker, err := partition.EncodeMarker(logio.Marker{ProducerID: 7, Commit: true, Began: began}, began)
			must(t, err)
			l.AppendBatch(marker)
		}
		if add(c.Logs[0], record.Builder{}, fmt.Sprint("p", i)); i < 7 {
			c.Logs[0].Roll()
		}
		c.Step()
	}
	return c
}

// replayBytes brings a snapshot of log n forward over batches that end at end.
func replayBytes(t *testing.T, c *archivetest.Cluster, n int, snapshot, batches []byte, end record.Offset) *partition.ReplayResult {
	who := segment.Identity{ClusterID: c.Layout.ClusterID, Partition: c.Dir(n).ID}
	found, err := partition.ReplaySnapshot(t.Context(), who, snapshot, end, c.Clock.UnixMilli(), func(_ context.Context, see func(record.Batch) error) error {
		for b, err := range record.Batches(batches) {
			must(t, err)
			must(t, see(b))
		}
		return nil
	})
	must(t, err)
	return found
}

func restoreFrom(t *testing.T, c *archivetest.Cluster, store objstore.Store, writer string) *Cluster {
	cache, err := remote.OpenCache(remote.CacheConfig{})
	must(t, err)
	found, err := Run(t.Context(), Config{Cache: cache,
		Metadata: func([]byte) (Metadata, error) {
			return Metadata{Has: func(string, int32) bool { return true }, HasTable: func(string) bool { return true }}, nil
		},
		Restore: restore.Config{Store: store, Writer: writer, Now: c.Now, Topics: func([]byte) ([]restore.Topic, error) {
			return []restore.Topic{{Name: c.Topic, ID: c.ID, Partitions: int32(len(c.Logs))}}, nil
		}},
	})
	must(t, err)
	return found
}

// committedValues returns the values that the markers of a restored log commit, and the plain ones.
// It checks that the producer state of the plan, by which brokers hide aborted records, is that of
// these markers.
func committedValues(t *testing.T, c *archivetest.Cluster, found *Cluster, n int) string {
	cache, err := remote.OpenCache(remote.CacheConfig{})
	must(t, err)
	p := &found.Plan.Partitions[n]
	var all []byte
	var values, open []string
	var records record.Reader
	must(t, remote.New(remote.Config{Store: c.Mem, Dir: p.Dir, Cache: cache}).Scan(t.Context(), 0, p.End, func(b record.Batch) error {
		if all = append(all, b...); b.Control() {
			commit, err := partition.Commits(b)
			if commit {
				values = append(values, open...)
			}
			open = nil
			return err
		}
		must(t, records.Reset(b, 0))
		for records.Next() {
			if v := string(records.Record().Value); b.Transactional() {
				open = append(open, v)
			} else {
				values = append(values, v)
			}
		}
		return records.Err()
	}))
	got, err := partition.WithoutProducers(replayBytes(t, c, n, found.Partitions[p.Dir.ID].Producers, nil, p.End).Snapshot)
	must(t, err)
	want, err := partition.WithoutProducers(replayBytes(t, c, n, nil, all, p.End).Snapshot)
	must(t, err)
	if !bytes.Equal(got, want) {
		t.Errorf("the producer state of log %d does not list the transactions that its markers abort", n)
	}
	return strings.Join(values, " ")
}

// A restore replaces segments to abort six transactions, and crashes before or after one of its
// writes. Shows that the next restore has aborted all six in both logs and reports them, and that
// no object of the lost cluster changes.
func TestAbortsSurviveACrashAtEveryWrite(t *testing.T) {
	for point := 1; ; point++ {
		c, passed := tornCluster(t), 0
		hook := func(call objstore.Call) {
			if !call.Write() {
				return
			}
			if strings.HasPrefix(call.Key, c.Layout.Prefix()) {
				t.Errorf("the restore changes %s", call.Key)
			}
			if passed++; passed == point {
				panic(crash{})
			}
		}
		crashed := crashes(func() { restoreFrom(t, c, &objstore.Fault{Store: c.Mem, Before: hook, After: hook}, "first") })

		found := restoreFrom(t, c, c.Mem, "second")
		got := []string{committedValues(t, c, found, 0), committedValues(t, c, found, 1)}
		if want := []string{"t0 p0 t1 p1 p2 p3 p4 p5 p6 p7", "t0 t1"}; !slices.Equal(got, want) {
			t.Errorf("readers of committed data get %q, want %q", got, want)
		}
		want := []restore.Aborted{
			{Topic: c.Topic, Partition: 0, ProducerID: 7, First: 6, End: 22, Transactions: 6},
			{Topic: c.Topic, Partition: 1, ProducerID: 7, First: 4, End: 5, Transactions: 1},
		}
		if !slices.Equal(found.Plan.Aborted, want) || len(found.Plan.Lost) > 0 {
			t.Errorf("the restore reports %+v as aborted and %+v as lost", found.Plan.Aborted, found.Plan.Lost)
		}
		if t.Failed() {
			t.Fatalf("that was after crash point %d", point)
		}
		if !crashed {
			t.Logf("crash points: %d", point-1)
			return
		}
	}
}

// crash is the value with which a simulated crash panics.
type crash struct{}

// crashes runs fn, and reports whether it crashed.
func crashes(fn func()) (crashed bool) {
	defer func() {
		r := recover()
		if _, crashed = r.(crash); r != nil && !crashed {
			panic(r)
		}
	}()
	fn()
	return false
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A transaction has one record in each of two logs, and ends with a second one and its markers. A
// crash leaves a gap among the objects of that end. Readers get all four records or none.
func TestGapOfACrashTearsNoTransaction(t *testing.T) {
	for arrived := range 3 { // logs whose end lies before the gap
		c := archivetest.NewCluster(t, 3)
		began := c.Clock.UnixMilli()
		write := func(n int, sequence int32) {
			b := record.Builder{Transactional: true, Producer: &record.Producer{ID: 7, Sequence: sequence}}
			b.Add(began, nil, []byte("t"))
			batch, err := b.Build(0)
			must(t, err)
			c.Logs[n].AppendBatch(batch)
		}
		var steps []func()
		for n, l := range c.Logs[:2] {
			write(n, 0)
			l.Open = []logio.OpenTransaction{{ProducerID: 7, Began: began}}
			steps = append(steps, func() {
				write(n, 1)
				marker, err := partition.EncodeMarker(logio.Marker{ProducerID: 7, Commit: true, Began: began}, began)
				must(t, err)
				l.AppendBatch(marker)
				l.Open = nil
			})
		}
		c.Step()
		for _, step := range steps[:arrived] {
			step()
			c.Step()
		}
		other := func() { c.FillBytes(2, 1) }
		c.RoundWithGap(append(steps[arrived:], other, other)...)
		found, want := restoreFrom(t, c, c.Mem, "a"), []string{"", "", "t t"}[arrived]
		if a, b := committedValues(t, c, found, 0), committedValues(t, c, found, 1); a != want || b != want {
			t.Errorf("%d logs are whole: readers get %q and %q, want %q", arrived, a, b, want)
		}
	}
}
