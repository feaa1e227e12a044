package partition

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/cryptotest"

	"tidewater/broker/log/segment"
	"tidewater/internal/record"
)

// compacted makes a fleet of a compacted topic: the first broker has most of the
// log, and may have compacted it.
func compacted(t *testing.T, seed uint64, n int) *fleet {
	cryptotest.SetGlobalRandom(t, seed)
	f := newFleet(t, seed, n)
	f.settings.CleanupCompact, f.settings.CleanupDelete, f.settings.MinCleanableDirtyRatio = true, false, 0
	f.brokers[0].boot()
	f.until("broker 1 leads", func() bool { return f.leader() != nil })
	return f
}

// write appends n batches of random keys.
func (f *fleet) write(n int) {
	f.t.Helper()
	for range n {
		b := record.Builder{}
		for range f.rng.IntN(3) + 1 {
			b.Add(f.now.UnixMilli(), fmt.Append(nil, f.rng.IntN(15)), fmt.Appendf(nil, "%d %0300d", f.rng.IntN(1000), 0))
		}
		made, err := b.Build(0)
		if err != nil {
			f.t.Fatal(err)
		}
		f.append(made)
	}
}

// compact has a broker compact what it can.
func (b *station) compact() (segments int64) {
	b.f.t.Helper()
	ctx, c := context.Background(), testCompaction(1<<20)
	c.Settled = func(context.Context, *Partition) record.Offset {
		at := b.p.Settled()
		for _, o := range b.f.brokers {
			if o.down {
				return 0
			}
			at = min(at, o.p.Settled())
		}
		return at
	}
	if err := b.p.WriteSegments(ctx, true); err != nil {
		b.f.t.Fatal(err)
	}
	b.f.run(2)
	if err := b.p.Compact(ctx, c); err != nil {
		b.f.t.Fatal(err)
	}
	return c.Segments.Load()
}

// says reads a replica's disk from its beginning to an end, and returns the newest
// value of each key.
func (b *station) says(end record.Offset) map[string]string {
	b.f.t.Helper()
	if err := b.p.WriteSegments(context.Background(), false); err != nil {
		b.f.t.Fatal(err)
	}
	var all []told
	var r record.Reader
	for at := record.Offset(0); at < end; {
		got, err := b.p.segments.Read(at, 4000, end)
		if err != nil || len(got) == 0 {
			b.f.t.Fatalf("broker %d: read at %d: %d batches, %v", b.id, at, len(got), err)
		}
		for _, raw := range got {
			one := record.Batch(raw)
			if one.BaseOffset() > at || one.Check() != nil {
				b.f.t.Fatalf("broker %d: a batch of %d comes at %d: %v", b.id, one.BaseOffset(), at, one.Check())
			}
			at = one.NextOffset()
			if err := r.Reset(one, 0); err != nil {
				b.f.t.Fatal(err)
			}
			for r.Next() {
				all = append(all, told{offset: r.Record().Offset, key: string(r.Record().Key), value: append([]byte{}, r.Record().Value...)})
			}
		}
	}
	return table(all)
}

// agree checks that all brokers that are up say the same.
func (f *fleet) agree(when string) {
	f.t.Helper()
	want := ""
	for _, b := range f.brokers {
		if b.down {
			continue
		}
		f.until(fmt.Sprint("broker ", b.id, " has caught up"), f.caughtUp(b.id))
		got := fmt.Sprint(b.says(f.leader().p.highWatermark))
		if want == "" {
			want = got
		}
		if got != want {
			f.t.Fatalf("%s: broker %d says %.300s, another %.300s", when, b.id, got, want)
		}
	}
}

// A new replica, and one that was away, copy what the leader's compaction has
// left, go on from there and can lead; then each compacts by itself, at its own
// pace, and they say the same.
func TestReplicaCopiesCompactedSegments(t *testing.T) {
	for seed := range uint64(2) {
		f := compacted(t, seed, 2)
		f.write(40)
		late := seed%2 == 1
		if late { // its log ends in the middle of what the leader will compact
			f.brokers[1].boot()
			f.change("[1] [2] []", learners(2))
			f.until("broker 2 has caught up", f.caughtUp(2))
			f.run(5)
			f.brokers[1].stop()
			f.write(3)
		}
		f.write(40)
		if f.brokers[0].compact() == 0 {
			t.Error("nothing was compacted: the test tests nothing")
		}
		f.write(20)
		f.copies = 0
		f.brokers[1].boot()
		if !late {
			f.change("[1] [2] []", learners(2))
		}
		f.agree("copied")
		if f.copies == 0 {
			t.Error("nothing was copied: the test tests nothing")
		}
		f.change("[1 2] [] []", voters(2))
		f.write(40)
		f.brokers[1].compact()
		f.agree("one has compacted")
		f.lead(2)
		f.write(20)
		f.brokers[1].stop()
		f.brokers[1].boot()
		f.until("a leader", func() bool { return f.leader() != nil })
		f.brokers[0].compact()
		f.agree("opened again")
	}
}

// tombstones counts those on a broker's disk.
func (b *station) tombstones() (n int64) {
	for _, in := range b.p.segmentInfos() {
		n += in.Cleaned.Tombstones
	}
	return n
}

// A replica that was away while a key was deleted still has its value. What it
// copies then has the tombstone, however long ago that was; once all have removed
// the value, the tombstone goes everywhere.
func TestDeletedKeyStaysDeleted(t *testing.T) {
	f := compacted(t, 11, 2)
	f.brokers[1].boot()
	f.change("[1] [2] []", learners(2))
	f.write(40)
	f.until("broker 2 has caught up", f.caughtUp(2))
	f.run(5)
	f.brokers[1].stop()
	for i := range 15 { // all keys
		b := record.Builder{}
		b.Add(f.now.UnixMilli(), fmt.Append(nil, i), nil)
		made, err := b.Build(0)
		if err != nil {
			t.Fatal(err)
		}
		f.append(made)
	}
	for range 40 { // so much that the leader lets go of the entries
		b := record.Builder{}
		b.Add(f.now.UnixMilli(), []byte("other"), make([]byte, 2000))
		made, err := b.Build(0)
		if err != nil {
			t.Fatal(err)
		}
		f.append(made)
	}
	for range 3 {
		f.brokers[0].compact()
		f.now = f.now.Add(2 * f.settings.DeleteRetention)
	}
	if f.brokers[0].tombstones() != 15 {
		t.Errorf("%d tombstones are left while a replica is away", f.brokers[0].tombstones())
	}
	f.copies = 0
	f.brokers[1].boot()
	f.agree("the replica is back")
	if f.copies == 0 {
		t.Error("nothing was copied: the test tests nothing")
	}
	for range 3 {
		f.write(1) // it is another segment's
		for _, b := range f.brokers {
			b.compact()
		}
		f.now = f.now.Add(2 * f.settings.DeleteRetention)
		f.agree("compacted")
	}
	for _, b := range f.brokers {
		if n := b.tombstones(); n != 0 {
			t.Errorf("broker %d has %d tombstones", b.id, n)
		}
	}
}

// A consumer that goes from replica to replica never meets an offset again, nor
// misses a key's newest value.
func TestCompactedReplicasFailOver(t *testing.T) {
	f := compacted(t, 9, 3)
	for id := 2; id <= 3; id++ {
		f.brokers[id-1].boot()
		f.change(map[int]string{2: "[1] [2] []", 3: "[1 2] [3] []"}[id], learners(uint64(id)))
		f.change(map[int]string{2: "[1 2] [] []", 3: "[1 2 3] [] []"}[id], voters(uint64(id)))
	}
	for round := range 4 {
		f.write(40)
		f.until("all have it", func() bool { return f.caughtUp(2)() && f.caughtUp(3)() })
		if round > 0 {
			f.brokers[round%3].compact()
		}
		f.agree(fmt.Sprint("round ", round))
		end := f.leader().p.highWatermark
		var all []told
		var r record.Reader
		last := record.Offset(-1)
		for at := record.Offset(0); at < end; {
			got, err := f.brokers[f.rng.IntN(3)].p.segments.Read(at, 1, end)
			if err != nil || len(got) != 1 || record.Batch(got[0]).NextOffset() <= at {
				t.Fatalf("read at %d: %d batches, %v", at, len(got), err)
			}
			if err := r.Reset(got[0], 0); err != nil {
				t.Fatal(err)
			}
			for r.Next() {
				if one := r.Record(); one.Offset >= at { // as a consumer does
					if one.Offset <= last {
						t.Fatalf("offset %d comes after %d", one.Offset, last)
					}
					last = one.Offset
					all = append(all, told{key: string(one.Key), value: append([]byte{}, one.Value...)})
				}
			}
			at = record.Batch(got[0]).NextOffset()
		}
		if x, y := fmt.Sprint(table(all)), fmt.Sprint(f.leader().says(end)); x != y {
			t.Fatalf("round %d: a consumer that went around learnt %.300s, the leader says %.300s", round, x, y)
		}
	}
}

// Segments that were compacted, or of which the other replica's were, are mended
// from it though its bytes are others.
func TestCompactedDamageIsMendedFromReplica(t *testing.T) {
	f := compacted(t, 5, 2)
	f.brokers[1].boot()
	f.change("[1] [2] []", learners(2))
	f.change("[1 2] [] []", voters(2))
	f.write(80)
	f.until("broker 2 has caught up", f.caughtUp(2))
	f.brokers[0].compact()
	f.brokers[1].turn(true)
	for round := range 12 {
		b := f.brokers[round%2]
		if round == 6 {
			f.brokers[1].compact()
		}
		infos := b.p.segments.Segments()
		in := infos[f.rng.IntN(len(infos))]
		rot(t, b.mem, b.p.segments.Path(in), f.rng.Int64N(in.Bytes))
		if err := mended(t, b.p); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		if left := b.p.Damaged(); len(left) > 0 {
			t.Fatalf("round %d: %v", round, left)
		}
		f.agree(fmt.Sprint("round ", round))
	}
	if n := f.brokers[0].p.cfg.Corruption.Repaired.Load() + f.brokers[1].p.cfg.Corruption.Repaired.Load(); n < 6 {
		t.Errorf("%d segments were mended: the test tests nothing", n)
	}
}

// A piece is cut to what a log lacks, through its holes and never through a batch
// that has records.
func TestClip(t *testing.T) {
	b := record.Builder{}
	b.Add(1, []byte("k"), nil)
	kept, err := b.Build(20)
	if err != nil {
		t.Fatal(err)
	}
	kept.SetEpoch(2)
	one := &segment.CompactedRange{First: 5, Last: 30, LastTerm: 4, Base: 10, Next: 40,
		Batches: [][]byte{record.NewHole(10, 20, 2), kept, record.NewHole(21, 40, 3)}}
	got, err := clip(one, segment.Position{Index: 8, Term: 2, Next: 15}, segment.Position{Index: 20, Next: 30})
	if err != nil || got.First != 9 || got.Last != 20 || got.LastTerm != 3 || got.Base != 15 || got.Next != 30 || len(got.Batches) != 3 ||
		record.Batch(got.Batches[0]).BaseOffset() != 15 || record.Batch(got.Batches[2]).NextOffset() != 30 {
		t.Errorf("%+v, %v", got, err)
	}
	if _, err := clip(one, segment.Position{Index: 40, Next: 60}, segment.Position{Index: 50, Next: 70}); !errors.Is(err, ErrCorrupt) {
		t.Errorf("a piece that is elsewhere: %v", err)
	}
	two := makeBatch(t, record.Builder{}, 1, 4, 4)
	one = &segment.CompactedRange{First: 1, Last: 2, LastTerm: 1, Next: 4, Batches: [][]byte{two}}
	if _, err := clip(one, segment.Position{Index: 1, Term: 1, Next: 2}, segment.Position{Index: 9, Next: 9}); !errors.Is(err, ErrCorrupt) {
		t.Errorf("a batch was cut: %v", err)
	}
}
