package partition

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"

	"tidewater/broker/log/segment"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/testrace"
)

// compactAll runs passes until none is due.
func (k *keyed) compactAll() {
	k.t.Helper()
	for last := int64(-1); last != k.c.Passes.Load(); {
		last = k.c.Passes.Load()
		k.compact()
	}
}

// seal writes n segments.
func (k *keyed) seal(n int) {
	k.t.Helper()
	for range n {
		k.work(20)
		k.endAll()
		k.write(true)
	}
}

// pieces returns what a sealed segment holds.
func (k *keyed) pieces(in segment.Info) (out []*segment.CompactedRange) {
	k.t.Helper()
	err := k.p.segments.Pieces(in, func(one *segment.CompactedRange) error {
		c := *one
		c.Batches = nil
		for _, b := range one.Batches {
			c.Batches = append(c.Batches, slices.Clone(b))
		}
		out = append(out, &c)
		return nil
	})
	if err != nil {
		k.t.Fatal(err)
	}
	return out
}

// A segment that was mended from a replica that had not compacted brings old
// values back. Passes whose memory holds few keys compare them with all that
// follows, not only with what fits first: else a tombstone goes before them.
func TestMendedSegmentMeetsAllKeys(t *testing.T) {
	testrace.SkipSlow(t)
	k := newKeyed(t, 5)
	k.keys, k.settings.SegmentBytes = 3000, 64<<10
	k.world.open()
	for range 12 {
		for range 100 {
			k.put(record.Builder{}, 0)
		}
		k.write(false)
	}
	k.write(true)
	first := k.p.segmentInfos()[0]
	old := k.pieces(first)
	k.compactAll()
	k.check("compacted")
	now := k.p.segmentInfos()[0]
	mended, err := k.p.segments.Rewrite([]segment.Info{now}, func(add func(*segment.CompactedRange) error) (c segment.CompactionProgress, err error) {
		for _, one := range old {
			err = errors.Join(err, add(one))
		}
		return c, err
	})
	if err == nil {
		err = k.p.segments.Use(mended)
	}
	if err != nil {
		t.Fatal(err)
	}
	k.c.KeysBytesMax = 1
	before := k.c.Passes.Load()
	k.compactAll()
	if end := k.p.segmentInfos(); k.c.Passes.Load() < before+2 || k.cleanTo() != end[len(end)-1].Next {
		t.Errorf("%d passes came to %d", k.c.Passes.Load()-before, k.cleanTo())
	}
	k.check("mended and compacted again")
}

// Of an aborted transaction compaction leaves the marker. The producer snapshots are
// lost, so that the state is made of what is left, and then segments are mended from a
// replica that had not compacted: what was aborted is in the log again, and readers are
// told so all the same.
func TestAbortedRecordsDoNotComeBack(t *testing.T) {
	testrace.SkipSlow(t)
	for seed := range uint64(4) {
		k := newKeyed(t, 20+seed)
		k.world.open()
		k.seal(4)
		for id := range int64(150) { // more than fit a mark
			k.put(record.Builder{Producer: &record.Producer{ID: 100 + id}}, 0)
		}
		k.write(true)
		var old []*segment.CompactedRange
		for _, in := range k.p.segmentInfos() {
			old = append(old, k.pieces(in)...)
		}
		k.compactAll()
		k.check("compacted")
		k.close()
		at, err := listSnapshots(k.fs, k.p.cfg.Dir)
		if err != nil || len(at) == 0 {
			t.Fatal(at, err)
		}
		for _, o := range at {
			if err := k.fs.Remove(snapshotName(k.p.cfg.Dir, o)); err != nil {
				t.Fatal(err)
			}
		}
		k.world.open()
		k.check("without snapshots")
		for _, in := range k.p.segmentInfos() {
			mended, err := k.p.segments.Rewrite([]segment.Info{in}, func(add func(*segment.CompactedRange) error) (c segment.CompactionProgress, err error) {
				for _, one := range old {
					if one.First >= in.First && one.Last <= in.Last { // it may be made of several
						err = errors.Join(err, add(one))
					}
				}
				return c, err
			})
			if err == nil {
				err = k.p.segments.Use(mended)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		for _, one := range k.committed() {
			i := slices.IndexFunc(k.said, func(x told) bool { return x.offset == one.offset })
			if k.aborted[k.said[i].txn] {
				t.Errorf("seed %d: a reader of committed data is given offset %d of an aborted transaction", seed, one.offset)
			}
		}
		k.compactAll()
		k.check("mended and compacted again")
	}
}

// Retention goes on while a pass takes its time: the pass passes over what is gone.
func TestCompactionGoesOnWithoutWhatRetentionTook(t *testing.T) {
	k := newKeyed(t, 6)
	k.world.open()
	k.seal(4)
	infos := k.p.segmentInfos()
	salt := k.c.Salt
	k.c.Salt = func() [16]byte {
		k.trimTo(infos[1].Next)
		return salt()
	}
	k.compact()
	if got := k.p.segmentInfos(); got[0].Base != infos[2].Base || k.cleanTo() < infos[2].Next {
		t.Errorf("the log begins at %d and is compacted up to %d", got[0].Base, k.cleanTo())
	}
}

// trimTo moves the log start and has retention remove what it may.
func (k *keyed) trimTo(at record.Offset) {
	k.t.Helper()
	if _, err := k.p.Trim(context.Background(), at); err != nil {
		k.t.Fatal(err)
	}
	k.retain()
}

// Retention removes segments while one of them is rewritten, and the power fails:
// what is left is a log.
func TestRetentionAndCompactionSurviveCrash(t *testing.T) {
	testrace.SkipSlow(t)
	calls := retentionCrash(t, -1)
	for at := range calls {
		retentionCrash(t, at)
	}
}

func retentionCrash(t *testing.T, at int) (calls int) {
	k := newKeyed(t, 8)
	k.world.open()
	k.seal(4)
	faulty := disk.NewFault(k.mem)
	k.close()
	k.fs = faulty
	k.world.open()
	infos := k.p.segmentInfos()
	faulty.Before(func(c disk.Call) {
		if c.Changes() {
			if calls == at {
				panic(powerCut{})
			}
			calls++
		}
	})
	k.c.Pace = func(context.Context, int64) error {
		k.trimTo(infos[1].Next)
		return nil
	}
	func() {
		defer func() {
			if r := recover(); r != nil && r != (powerCut{}) {
				panic(r)
			}
		}()
		k.compact()
	}()
	k.crash(k.rng)
	if err := k.world.start(); err != nil {
		t.Fatal(fmt.Errorf("crash at call %d: %w", at, err))
	}
	return calls
}

// A replica is moved away while a pass is under way, and comes back: the pass
// leaves nothing in the directory of the new one.
func TestCompactionEndsWithItsReplica(t *testing.T) {
	for at := range 4 {
		k := newKeyed(t, 9)
		k.world.open()
		k.seal(1)
		calls := 0
		k.c.Pace = func(context.Context, int64) error {
			if calls++; calls == at+1 {
				if err := errors.Join(k.p.Remove(), k.mem.MkdirAll("log/t-4")); err != nil {
					t.Fatal(err)
				}
			}
			return nil
		}
		k.compact()
		if names, err := k.mem.List("log/t-4"); err != nil || len(names) > 0 || calls != at+1 {
			t.Errorf("removed at step %d of %d: there are %q, %v", at+1, calls, names, err)
		}
	}
}

// A topic that was compacted may be tiered later, and restored. Its markers are
// gone where transactions were committed: none stays open for ever.
func TestReplayPassesCompactedMarker(t *testing.T) {
	var s producers
	if err := s.append(makeBatch(t, record.Builder{Producer: &record.Producer{ID: 7}, Transactional: true}, 78, 1, 1), 0, 0, 78); err != nil {
		t.Fatal(err)
	}
	open := makeBatch(t, record.Builder{Producer: &record.Producer{ID: 8}, Transactional: true}, 78, 1, 1)
	open.SetBaseOffset(3)
	found, err := ReplaySnapshot(context.Background(), testIdentity(), encodeSnapshot(testIdentity(), 1, &s),
		4, 1000, func(_ context.Context, fn func(record.Batch) error) error {
			return errors.Join(fn(record.NewHole(1, 3, 0)), fn(open))
		})
	if err != nil {
		t.Fatal(err)
	}
	if _, _, s, err = decodeSnapshot(found.Snapshot); err != nil || len(s.txns.undecided) != 1 || s.txns.undecided[0].producer != 8 {
		t.Errorf("open are %+v, %v", s.txns.undecided, err)
	}
}

// Records are deleted while a transaction is open that began among them: a client
// that asks for the end of what is committed is not sent below the log start.
func TestLastStableIsNotBelowLogStart(t *testing.T) {
	k := newKeyed(t, 10)
	k.world.open()
	first := k.put(record.Builder{Producer: &record.Producer{ID: 50}, Transactional: true}, 1)
	k.put(record.Builder{}, 0)
	if _, err := k.p.Trim(context.Background(), -1); err != nil {
		t.Fatal(err)
	}
	k.put(record.Builder{Producer: &record.Producer{ID: 50, Sequence: k.seq[50]}, Transactional: true}, 1)
	at, err := k.p.Find(context.Background(), logio.TimeLatest, logio.ReadCommitted)
	if o := k.offsets(); err != nil || o.LogStart <= first || at.Offset != o.LogStart || o.LastStable != o.LogStart {
		t.Errorf("latest is %d, offsets are %+v, %v", at.Offset, o, err)
	}
}

// A replica that was away while another came to lead copies what compaction has
// left of leader epochs that it has not heard of.
func TestCompactedSegmentsOfUnknownEpochs(t *testing.T) {
	f := compacted(t, 3, 2)
	f.brokers[1].boot()
	f.change("[1] [2] []", learners(2))
	f.write(20)
	f.until("broker 2 has caught up", f.caughtUp(2))
	f.run(5)
	f.brokers[1].stop()
	f.brokers[0].stop()
	f.brokers[0].boot()
	f.until("a leader", func() bool { return f.leader() != nil })
	f.write(80)
	if f.brokers[0].compact() == 0 {
		t.Error("nothing was compacted: the test tests nothing")
	}
	f.copies = 0
	f.brokers[1].boot()
	f.agree("copied")
	if f.copies == 0 {
		t.Error("nothing was copied: the test tests nothing")
	}
}
