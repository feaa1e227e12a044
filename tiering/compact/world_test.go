package compact_test

import (
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"tidewater/internal/cleaner"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/archive/archivetest"
	"tidewater/tiering/compact"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

const (
	retention  = 30 * time.Second // delete.retention.ms
	readersLag = 2 * time.Second
)

// world is a compacted, tiered partition with its model.
type world struct {
	*archivetest.Cluster
	t     *testing.T
	rng   *rand.Rand
	log   *archivetest.Log
	store objstore.Store // of the leader
	rules cleaner.Rules
	fault compact.Fault

	compactor *compact.Compactor
	counters  compact.Counters
	// followerStart is where the disk of another replica begins.
	followerStart record.Offset
	// forgotten is the offset at which the leader has lost its producer state.
	forgotten record.Offset

	batches []record.Batch // as they were written
	txns    []*txn
	open    map[int64]*txn
}

type txn struct {
	producer      int64
	first, marker record.Offset // marker is MaxInt64 while it is open
	commit        bool
}

func newWorld(t *testing.T, seed uint64) *world {
	w := &world{Cluster: archivetest.NewCluster(t, 1), t: t, rng: rand.New(rand.NewPCG(seed, 1)), open: map[int64]*txn{}}
	w.log, w.store, w.EntriesMax = w.Logs[0], w.Mem, 6
	w.log.Compacted = true
	w.rules = cleaner.Rules{DirtyRatio: 0.01, MaxLag: math.MaxInt64, DeleteRetention: retention, JoinedBytesMax: 1 << 20}
	w.boot()
	return w
}

func (w *world) must(err error) {
	w.t.Helper()
	if err != nil {
		w.t.Fatal(err)
	}
}

// boot starts a new life of the leader.
func (w *world) boot() {
	w.Boot(w.store)
	w.compactor = compact.New(compact.Config{
		Store: w.store, Archive: w.archive(), Log: w.state, ReadersLag: readersLag, ObjectBytesMax: 2 << 10, Now: w.Now,
		DecidedBefore: func(snapshot []byte) (record.Offset, error) {
			return w.decided(record.Offset(binary.BigEndian.Uint64(snapshot[len(snapshot)-8:]))), nil
		},
		Trimmed: func(context.Context) record.Offset { return min(w.followerStart, w.log.Marks().LocalLogStart) },
		Salt: func() (salt [16]byte) {
			binary.BigEndian.PutUint64(salt[:], w.rng.Uint64())
			return salt
		},
		Pace: func(context.Context, int64) error { return nil }, Counters: &w.counters, Fault: w.fault,
	})
}

func (w *world) archive() *archive.Partition { return w.Set.List()[0].Archive }

func (w *world) end() record.Offset { return w.log.Marks().HighWatermark }

func (w *world) state() cleaner.Tiered {
	m := w.log.Marks()
	aborted := slices.DeleteFunc(w.aborted(w.end()), func(a logio.AbortedTxn) bool { return a.LastOffset <= w.forgotten })
	for i := range aborted {
		aborted[i].FirstOffset = max(aborted[i].FirstOffset, w.forgotten)
	}
	return cleaner.Tiered{Rules: w.rules, LogStart: m.LogStart, End: min(m.LocalLogStart, m.Archived, w.decided(w.end())), Aborted: aborted}
}

// decided returns the last stable offset of the log below end.
func (w *world) decided(end record.Offset) record.Offset {
	for _, x := range w.txns {
		if x.marker >= end && x.first >= w.forgotten {
			return min(end, x.first)
		}
	}
	return end
}

// aborted returns the transactions that the log below end does not commit.
func (w *world) aborted(end record.Offset) (list []logio.AbortedTxn) {
	for _, x := range w.txns {
		if x.first < end && (x.marker >= end || !x.commit) {
			list = append(list, logio.AbortedTxn{ProducerID: x.producer, FirstOffset: x.first, LastOffset: x.marker})
		}
	}
	return list
}

func (w *world) append(b *record.Builder) record.Offset {
	batch, err := b.Build(0)
	w.must(err)
	w.batches = append(w.batches, batch)
	return w.log.AppendBatch(batch)
}

// put appends a batch of keys and values; "" is a tombstone. producer 0 is outside of a
// transaction.
func (w *world) put(producer int64, pairs ...string) {
	b := record.Builder{Codec: []record.Codec{record.None, record.Snappy}[w.rng.IntN(2)]}
	if producer > 0 {
		b.Producer, b.Transactional = &record.Producer{ID: producer}, true
	}
	for i := 0; i < len(pairs); i += 2 {
		var value []byte
		if pairs[i+1] != "" {
			value = []byte(pairs[i+1])
		}
		b.Add(w.Clock.UnixMilli(), []byte(pairs[i]), value)
	}
	if base := w.append(&b); producer > 0 && w.open[producer] == nil {
		w.open[producer] = &txn{producer: producer, first: base, marker: math.MaxInt64}
		w.txns = append(w.txns, w.open[producer])
	}
}

// finish appends the marker of a producer's transaction, if it has one.
func (w *world) finish(producer int64, commit bool) {
	x := w.open[producer]
	if x == nil {
		return
	}
	b := record.Builder{Producer: &record.Producer{ID: producer, Sequence: -1}, Transactional: true, Control: true}
	key := make([]byte, 4)
	if commit {
		key[3] = 1
	}
	b.Add(w.Clock.UnixMilli(), key, make([]byte, 6))
	x.marker, x.commit = w.append(&b), commit
	delete(w.open, producer)
}

// write appends a random batch or marker.
func (w *world) write() {
	producer := int64(w.rng.IntN(4))
	if w.open[producer] != nil && w.rng.IntN(2) == 0 {
		w.finish(producer, w.rng.IntN(3) > 0)
		return
	}
	var pairs []string
	for range 1 + w.rng.IntN(3) {
		value := fmt.Sprintf("value %d of %d", len(pairs), w.end())
		if w.rng.IntN(3) == 0 {
			value = ""
		}
		// Some keys are rare, so that their tombstones get old.
		pairs = append(pairs, fmt.Sprint("key ", w.rng.IntN(1+w.rng.IntN(60))), value)
	}
	w.put(producer, pairs...)
}

// upload seals the log, archives it and removes it from all disks.
func (w *world) upload() {
	w.log.Roll()
	w.must(w.Set.RunOnce(w.t.Context()))
	w.log.TrimLocal()
	w.followerStart = w.log.Marks().LocalLogStart
}

// tryCompact runs the compactor and the archive until nothing is due.
func (w *world) tryCompact() error {
	for range 10_000 {
		if err := w.Set.RunOnce(w.t.Context()); err != nil {
			return err
		}
		if status, err := w.compactor.Step(w.t.Context()); err != nil || status == compact.Idle {
			return err
		}
	}
	w.t.Fatal("compaction does not end")
	return nil
}

// compactAfter lets time pass, and compacts.
func (w *world) compactAfter(d time.Duration) {
	w.t.Helper()
	w.Clock = w.Clock.Add(d)
	w.must(w.tryCompact())
}

func (w *world) manifest() *manifest.Manifest {
	r := manifest.NewReader(w.Mem, w.Dir(0))
	w.must(r.Load(w.t.Context()))
	return r.Current()
}

// reader returns a reader of the bucket with a cache that keeps everything.
func (w *world) reader(store objstore.Store, dir manifest.Dir) *remote.Partition {
	cache, err := remote.OpenCache(remote.CacheConfig{FS: disk.NewMem(1 << 30), Dir: "cache", BytesMax: 1 << 24, FreeBytesMin: 1})
	w.must(err)
	return remote.New(remote.Config{Store: store, Dir: dir, Cache: cache, Compacted: true, ManifestAgeMax: readersLag, Now: w.Now})
}

// stored returns all batches of a log in a bucket.
func (w *world) stored(store objstore.Store, dir manifest.Dir) (batches [][]byte) {
	w.t.Helper()
	r := w.reader(store, dir)
	_, err := r.Refresh(w.t.Context())
	w.must(err)
	w.must(r.Scan(w.t.Context(), r.Start(), r.End(), func(b record.Batch) error {
		batches = append(batches, b)
		return nil
	}))
	return batches
}

// contents lists the records and markers in the bucket.
func (w *world) contents() (list []string) {
	var r record.Reader
	for _, raw := range w.stored(w.Mem, w.Dir(0)) {
		for one := range r.Records(raw) {
			if record.Batch(raw).Control() {
				list = append(list, []string{"abort", "commit"}[one.Key[3]])
			} else {
				list = append(list, fmt.Sprintf("%s=%s", one.Key, one.Value))
			}
		}
	}
	return list
}

func (w *world) wantContents(when string, want ...string) {
	w.t.Helper()
	if got := w.contents(); !slices.Equal(got, want) {
		w.t.Fatalf("%s: the bucket has %q, want %q", when, got, want)
	}
}

// consumer reads committed records as a Kafka client does, and keeps the newest value of each key.
type consumer struct {
	at    record.Offset
	table map[string]string
}

func newConsumer(at record.Offset) *consumer { return &consumer{at: at, table: map[string]string{}} }

// take applies the answer to one fetch.
func (c *consumer) take(batches [][]byte, aborted []logio.AbortedTxn) error {
	var r record.Reader
	for _, raw := range batches {
		b := record.Batch(raw)
		if b.BaseOffset() > c.at || b.NextOffset() <= c.at {
			return fmt.Errorf("got offsets [%d, %d) at %d", b.BaseOffset(), b.NextOffset(), c.at)
		}
		skip := b.Control() || b.Transactional() && slices.ContainsFunc(aborted, func(a logio.AbortedTxn) bool {
			return a.ProducerID == b.ProducerID() && a.FirstOffset <= b.BaseOffset() && b.BaseOffset() <= a.LastOffset
		})
		for one := range r.Records(b) {
			if skip || one.Offset < c.at {
				continue
			}
			if c.table[string(one.Key)] = string(one.Value); one.Value == nil {
				delete(c.table, string(one.Key))
			}
		}
		c.at = b.NextOffset()
	}
	return nil
}

// compare returns an error unless c has the table of the written records from an offset up to c.at.
func (w *world) compare(c *consumer, from record.Offset, aborted []logio.AbortedTxn) error {
	want := newConsumer(from)
	for _, b := range w.batches {
		if b.NextOffset() > from && b.BaseOffset() < c.at {
			w.must(want.take([][]byte{b}, aborted))
		}
	}
	for _, key := range slices.Concat(slices.Sorted(maps.Keys(want.table)), slices.Sorted(maps.Keys(c.table))) {
		if c.table[key] != want.table[key] {
			return fmt.Errorf("at offset %d, %q is %q, want %q", c.at, key, c.table[key], want.table[key])
		}
	}
	return nil
}

// checkStored compares a log in a bucket with the model. Transactions that are open in it are
// aborted, as a restore may do.
func (w *world) checkStored(store objstore.Store, dir manifest.Dir) error {
	r := manifest.NewReader(store, dir)
	if r.Load(w.t.Context()) != nil {
		return nil // nothing is archived yet
	}
	m := r.Current()
	c, aborted := newConsumer(m.Start()), w.aborted(m.End)
	if err := c.take(w.stored(store, dir), aborted); err != nil {
		return err
	}
	return w.compare(c, m.Start(), aborted)
}
