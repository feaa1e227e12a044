package partition

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/testrace"
)

// told is one record as a producer sent it.
type told struct {
	offset record.Offset
	key    string
	value  []byte // nil: a tombstone
	txn    int    // 0: none; else its number
}

// keyed is a compacted log with the truth beside it: everything that was ever
// written to it.
type keyed struct {
	*world
	rng     *rand.Rand
	said    []told
	aborted map[int]bool
	open    map[int64]int // transactions by producer
	seq     map[int64]int32
	txns    int
	sent    []record.Batch // of producer 42
	at      []record.Offset
	keys    int
	c       *Compaction
}

func testCompaction(keysBytesMax int64) *Compaction {
	return &Compaction{
		KeysBytesMax: keysBytesMax, Salt: func() [16]byte { return [16]byte{1} },
		Pace: func(ctx context.Context, bytes int64) error {
			if bytes == 0 {
				return errors.New("the segments are in use")
			}
			return ctx.Err()
		},
		Settled: func(_ context.Context, p *Partition) record.Offset { return p.Settled() },
	}
}

func newKeyed(t testing.TB, seed uint64) *keyed {
	k := &keyed{world: newWorld(t), rng: rand.New(rand.NewPCG(seed, 5)), aborted: map[int]bool{}, open: map[int64]int{},
		seq: map[int64]int32{}, keys: 12, c: testCompaction(1 << 20)}
	k.settings.CleanupCompact, k.settings.CleanupDelete = true, false
	k.settings.MinCleanableDirtyRatio, k.settings.DeleteRetention = 0, 2*time.Minute
	k.settings.SegmentBytes = 16 << 10
	k.budget = NewBudget(1<<30, 1)
	return k
}

// put appends a batch of random keys, some of them deleted.
func (k *keyed) put(b record.Builder, txn int) record.Offset {
	k.t.Helper()
	b.Codec = record.Codec(k.rng.IntN(5))
	var batch []told
	for range k.rng.IntN(4) + 1 {
		one := told{key: fmt.Sprint("key ", k.rng.IntN(k.keys)), txn: txn}
		if k.rng.IntN(5) > 0 {
			one.value = fmt.Appendf(nil, "%d %0*d", len(k.said)+len(batch), k.rng.IntN(300), 7)
		}
		b.Add(k.now.UnixMilli(), []byte(one.key), one.value)
		batch = append(batch, one)
	}
	made, err := b.Build(0)
	if err != nil {
		k.t.Fatal(err)
	}
	base := k.append(made)
	for i := range batch {
		batch[i].offset = base + record.Offset(i)
	}
	k.said = append(k.said, batch...)
	if b.Producer != nil {
		k.seq[b.Producer.ID] += int32(len(batch))
		if b.Producer.ID == 42 {
			k.sent, k.at = append(k.sent, made), append(k.at, base)
		}
	}
	return base
}

// work writes for a while: plainly, by a producer with sequences, and in
// transactions of three producers that overlap.
func (k *keyed) work(steps int) {
	k.t.Helper()
	for range steps {
		k.now = k.now.Add(time.Second)
		id := int64(50 + k.rng.IntN(3))
		switch n := k.rng.IntN(10); {
		case n < 4:
			k.put(record.Builder{}, 0)
		case n < 6:
			k.put(record.Builder{Producer: &record.Producer{ID: 42, Sequence: k.seq[42]}}, 0)
		case n < 8 || k.open[id] == 0:
			if k.open[id] == 0 {
				k.txns++
				k.open[id] = k.txns
			}
			k.put(record.Builder{Producer: &record.Producer{ID: id, Sequence: k.seq[id]}, Transactional: true}, k.open[id])
		default:
			k.end(id, k.rng.IntN(2) == 0)
		}
	}
}

// end ends a producer's transaction.
func (k *keyed) end(id int64, commit bool) {
	k.t.Helper()
	if k.open[id] == 0 {
		return
	}
	var got *logio.AppendResult
	k.p.Append(logio.AppendRequest{Batch: markerBatch(k.t, id, 0, commit, 1), Acks: logio.AcksAll,
		Internal: true, Done: func(r logio.AppendResult) { got = &r }})
	k.step()
	if got == nil || got.Err != nil {
		k.t.Fatalf("marker: %+v", got)
	}
	k.aborted[k.open[id]] = !commit
	delete(k.open, id)
}

func (k *keyed) endAll() {
	for id := range int64(3) {
		k.end(50+id, id != 1)
	}
}

func (k *keyed) compact() {
	k.t.Helper()
	if err := errors.Join(k.p.Compact(context.Background(), k.c), k.p.Join(context.Background(), k.c)); err != nil {
		k.t.Fatal(err)
	}
}

// committed reads as a client does that sees committed transactions only.
func (k *keyed) committed() []told {
	k.t.Helper()
	var out []told
	var r record.Reader
	skip := map[int64]bool{}
	for at := k.offsets().LogStart; ; {
		res := k.read(logio.ReadRequest{Offset: at, BytesMax: 2000, MinOne: true, Isolation: logio.ReadCommitted})
		if len(res.Batches) == 0 {
			if at != res.Offsets.LastStable {
				k.t.Fatalf("reader stands at %d, committed is up to %d", at, res.Offsets.LastStable)
			}
			return out
		}
		aborted := slices.Clone(res.Aborted)
		for _, raw := range res.Batches {
			b := record.Batch(raw)
			if b.BaseOffset() > at || b.NextOffset() <= at || b.Check() != nil {
				k.t.Fatalf("at %d comes a batch of [%d, %d): %v", at, b.BaseOffset(), b.NextOffset(), b.Check())
			}
			at = b.NextOffset()
			for i := 0; i < len(aborted); i++ {
				if aborted[i].FirstOffset <= b.LastOffset() {
					skip[aborted[i].ProducerID] = true
					aborted = slices.Delete(aborted, i, i+1)
					i--
				}
			}
			if b.Control() {
				if m, err := parseMarker(b); err != nil {
					k.t.Fatal(err)
				} else if !m.commit {
					delete(skip, b.ProducerID())
				}
				continue
			}
			if b.Transactional() && skip[b.ProducerID()] {
				continue
			}
			if err := r.Reset(b, 0); err != nil {
				k.t.Fatal(err)
			}
			for r.Next() {
				one := r.Record()
				out = append(out, told{offset: one.Offset, key: string(one.Key), value: slices.Clone(one.Value)})
			}
			if r.Err() != nil {
				k.t.Fatal(r.Err())
			}
		}
	}
}

// table is the newest value of each key that has one.
func table(records []told) map[string]string {
	m := map[string]string{}
	for _, one := range records {
		if one.value == nil {
			delete(m, one.key)
		} else {
			m[one.key] = string(one.value)
		}
	}
	return m
}

// cleanTo is how far the log is compacted.
func (k *keyed) cleanTo() record.Offset {
	to := record.Offset(0)
	for _, in := range k.p.segmentInfos() {
		if in.Cleaned.To <= in.Base {
			break
		}
		if to = in.Cleaned.To; to < in.Next {
			break
		}
	}
	return to
}

// check compares what a client reads with the truth.
func (k *keyed) check(when string) {
	k.t.Helper()
	stable, clean := k.offsets().LastStable, k.cleanTo()
	var want []told
	byOffset := map[record.Offset]told{}
	for _, one := range k.said {
		if one.offset < stable && !k.aborted[one.txn] {
			want = append(want, one)
			byOffset[one.offset] = one
		}
	}
	got := k.committed()
	last, seen := record.Offset(-1), map[string]bool{}
	for _, one := range got {
		truth, ok := byOffset[one.offset]
		if !ok || one.offset <= last || one.key != truth.key || string(one.value) != string(truth.value) || (one.value == nil) != (truth.value == nil) {
			k.t.Fatalf("%s: offset %d after %d has %q = %q, was %+v", when, one.offset, last, one.key, one.value, truth)
		}
		last = one.offset
		delete(byOffset, one.offset)
		if one.offset < min(clean, k.p.tail.start(stable)) && seen[one.key] {
			k.t.Fatalf("%s: %q stands twice below %d", when, one.key, clean)
		}
		seen[one.key] = true
	}
	if x, y := table(got), table(want); fmt.Sprint(x) != fmt.Sprint(y) {
		k.t.Fatalf("%s: the log says %v, was told %v", when, x, y)
	}
	for at, one := range byOffset {
		if at >= clean {
			k.t.Fatalf("%s: %+v is gone, though compaction came to %d only", when, one, clean)
		}
	}
}

// Whatever is written, compacted, closed and opened, a client reads the newest
// value of each key, nothing of an aborted transaction, all that is not compacted
// yet, and offsets that rise.
func TestCompactedLogSaysTheSame(t *testing.T) {
	testrace.SkipSlow(t)
	for seed := range uint64(8) {
		k := newKeyed(t, seed)
		if seed%3 == 0 {
			k.budget = NewBudget(1<<30, 1<<20) // the newest is read from memory
		}
		if seed%4 == 1 {
			k.keys, k.c.KeysBytesMax = 3000, 1 // more keys than fit
		}
		k.open = map[int64]int{}
		k.world.open()
		for round := range 4 {
			k.work(80)
			if round%2 == 1 {
				k.endAll()
			}
			k.write(k.rng.IntN(2) == 0)
			for range k.rng.IntN(3) + 1 {
				k.compact()
			}
			k.check(fmt.Sprint("seed ", seed, " round ", round))
			if k.rng.IntN(2) == 0 {
				k.close()
				k.world.open()
				k.check(fmt.Sprint("seed ", seed, " round ", round, " opened again"))
			}
		}
		if k.c.Segments.Load() < 5 || k.c.Removed.Load() == 0 || k.cleanTo() == 0 {
			t.Errorf("seed %d: %d segments were compacted, %d bytes less: the test tests nothing", seed, k.c.Segments.Load(), k.c.Removed.Load())
		}
		read := k.c.Read.Load()
		for k.c.Passes.Load() > 0 {
			k.c.Passes.Store(0)
			k.compact()
		}
		if seed%4 != 1 && k.c.Read.Load() > 2*read {
			t.Errorf("seed %d: compaction does not come to an end", seed)
		}
		k.duplicates()
	}
}

// Shows that what compaction removed from the segments is not read from memory.
func TestCompactedIsGoneFromMemory(t *testing.T) {
	testrace.SkipSlow(t)
	k := newKeyed(t, 1)
	k.budget = NewBudget(1<<30, 1<<20)
	k.world.open()
	k.work(200)
	k.endAll()
	k.write(true)
	for k.c.Passes.Store(1); k.c.Passes.Load() > 0; {
		k.c.Passes.Store(0)
		k.compact()
	}
	clean, seen := k.cleanTo(), map[string]record.Offset{}
	if clean == 0 {
		t.Fatal("nothing was compacted")
	}
	for _, one := range k.committed() {
		if before, twice := seen[one.key]; twice && one.offset < clean {
			t.Errorf("%q is at %d and at %d, though compaction came to %d", one.key, before, one.offset, clean)
		}
		seen[one.key] = one.offset
	}
}

// duplicates sends the last batches of an idempotent producer again: each is
// known, and none is appended.
func (k *keyed) duplicates() {
	k.t.Helper()
	end := k.offsets().LogEnd
	for i := max(len(k.sent)-recentMax, 0); i < len(k.sent); i++ {
		if at := k.append(k.sent[i]); at != k.at[i] {
			k.t.Fatalf("a batch sent again is at %d, was at %d", at, k.at[i])
		}
	}
	if now := k.offsets().LogEnd; now != end {
		k.t.Fatalf("the log ends at %d, was %d", now, end)
	}
}

// tombstones counts the records without a value below an offset.
func (k *keyed) tombstones(end record.Offset) (n int) {
	for _, one := range k.committed() {
		if one.offset < end && one.value == nil {
			n++
		}
	}
	return n
}

// Tombstones stay for delete.retention.ms after what they delete has gone, and go
// then though nothing is written.
func TestTombstonesGoInTime(t *testing.T) {
	k := newKeyed(t, 3)
	k.world.open()
	k.work(80)
	k.endAll()
	k.write(true)
	k.work(3)
	k.write(false)
	k.compact()
	clean := k.cleanTo()
	n := k.tombstones(clean)
	if n == 0 {
		t.Fatal("there is no tombstone: the test tests nothing")
	}
	k.now = k.now.Add(k.settings.DeleteRetention - time.Millisecond)
	k.compact()
	if left := k.tombstones(clean); left != n {
		t.Errorf("%d of %d tombstones are left too early", left, n)
	}
	k.now = k.now.Add(time.Millisecond)
	k.compact()
	if left := k.tombstones(clean); left != 0 {
		t.Errorf("%d of %d tombstones are left", left, n)
	}
	k.check("without tombstones")
}

// A producer that has not written for long is known after its records were
// compacted away and the broker has started again, also when its snapshot rots
// and the state is made of the batches that are left.
func TestCompactionKeepsSequences(t *testing.T) {
	testrace.SkipSlow(t)
	for _, rotten := range []bool{false, true} {
		k := newKeyed(t, 1)
		k.world.open()
		for range 8 {
			k.put(record.Builder{Producer: &record.Producer{ID: 42, Sequence: k.seq[42]}}, 0)
		}
		for id := range int64(150) { // more than fit a mark
			k.put(record.Builder{Producer: &record.Producer{ID: 100 + id}}, 0)
		}
		k.put(record.Builder{Producer: &record.Producer{ID: 50}, Transactional: true}, 1)
		k.open[50] = 1
		k.write(true)
		for range 200 {
			k.put(record.Builder{}, 0)
		}
		k.end(50, true)
		k.write(true)
		k.compact()
		k.write(false)
		k.check("compacted")
		k.close()
		if rotten {
			at, err := listSnapshots(k.mem, "log/t-4")
			if err != nil || len(at) < 2 {
				t.Fatal(at, err)
			}
			for _, one := range at {
				rot(t, k.mem, snapshotName("log/t-4", one), 200)
			}
		}
		k.world.open()
		k.check("opened again")
		k.duplicates()
	}
}

// A compacted segment whose index a crash took, with nothing behind it, is not
// written on: of what comes later transactions may be open, of what was compacted
// none, and a start must tell them apart.
func TestCompactedSegmentIsNotWrittenOn(t *testing.T) {
	k := newKeyed(t, 2)
	k.world.open()
	k.work(80)
	k.endAll()
	k.write(true)
	k.compact()
	infos := k.p.segments.Segments()
	last := infos[len(infos)-1]
	if !last.Sealed || !last.Sparse {
		t.Fatalf("%+v: the test tests nothing", last)
	}
	k.close()
	if err := k.mem.Remove(k.p.segments.IndexPath(last)); err != nil {
		t.Fatal(err)
	}
	k.settings.SegmentBytes = 1 << 20 // there would be room in it
	k.world.open()
	open := k.put(record.Builder{Producer: &record.Producer{ID: 50, Sequence: k.seq[50]}, Transactional: true}, 1000)
	for id := range int64(150) { // more than fit a mark
		k.put(record.Builder{Producer: &record.Producer{ID: 100 + id}}, 0)
	}
	k.write(false)
	k.close()
	k.world.open()
	if o := k.offsets(); o.LastStable != open {
		t.Errorf("the last stable offset is %d with a transaction open since %d", o.LastStable, open)
	}
}

// The power fails at any write, sync, rename or removal of a pass: the log says
// the same, and the next pass ends what this one began.
func TestCompactionSurvivesCrashAtAnyWrite(t *testing.T) {
	testrace.SkipSlow(t)
	calls := compactionCrash(t, -1)
	step := max(calls/25, 1)
	for at := 0; at < calls; at += step {
		compactionCrash(t, at)
	}
}

// compactionCrash cuts the power at one changing call (-1: none) of a pass and what
// follows it, and returns their number.
func compactionCrash(t *testing.T, at int) (calls int) {
	k := newKeyed(t, 7)
	k.world.open()
	k.seal(5)
	faulty := disk.NewFault(k.mem)
	k.close()
	k.fs = faulty
	k.world.open()
	faulty.Before(func(c disk.Call) {
		if c.Changes() {
			if calls == at {
				panic(powerCut{})
			}
			calls++
		}
	})
	func() {
		defer func() {
			if r := recover(); r != nil && r != (powerCut{}) {
				panic(r)
			}
		}()
		k.compact()
		if k.c.Joined.Load() == 0 {
			t.Error("no segments were joined: the test tests nothing")
		}
		k.put(record.Builder{}, 0)
		k.write(false)
	}()
	k.said = slices.DeleteFunc(k.said, func(one told) bool { return one.offset >= k.p.highWatermark })
	k.crash(k.rng)
	k.budget = NewBudget(1<<30, 1)
	k.world.open()
	k.check(fmt.Sprint("crash at call ", at))
	k.compact()
	k.check(fmt.Sprint("crash at call ", at, ", compacted again"))
	k.duplicates()
	return calls
}
