package shared_test

import (
	"bytes"
	"errors"
	"io/fs"
	"math/rand/v2"
	"strings"
	"testing"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/segment"
	"tidewater/broker/log/shared"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

func filledWorld(t *testing.T) *world {
	w := newWorld(t, 1)
	w.must(w.open())
	w.fill(20)
	w.must(w.sweep(0, false))
	return w
}

// Once the journal writes shared files, a large batch is in no segment file.
func TestLargeBatchesAreWrittenOnce(t *testing.T) {
	w := filledWorld(t)
	for p := range partitions {
		for _, in := range w.logs[p].Segments()[1:] {
			if large := int64(in.Next-in.Base) / 2 * 2 * largeBytes; in.SharedBytes < large-largeBytes || in.PayloadBytes < large {
				t.Errorf("segment %s refers to %d of %d bytes, want %d", in.Name, in.SharedBytes, in.PayloadBytes, large)
			}
		}
	}
	w.mustRead()
}

// Small batches keep the journal's ordinary files, whose syncs are faster.
func TestSmallBatchesNeedNoSharedFile(t *testing.T) {
	w := newWorld(t, 1)
	w.must(w.open())
	w.disk.Add(disk.Rule{Err: errDisk, When: func(c disk.Call) bool { return c.Op == disk.OpAllocate }})
	for n := range 600 {
		size := 1000
		if n%50 == 0 {
			size = largeBytes
		}
		w.must(errors.Join(w.produce(0, size), w.flush(), w.writeSegments(0)))
	}
}

// The bytes of a deleted partition leave the files that it shares with others, small batches
// included. Without a call of Changed that only takes longer.
func TestDeletedBytesLeaveSharedFiles(t *testing.T) {
	for name, remove := range map[string]func(*world) (time.Duration, error){
		"reported":     func(w *world) (time.Duration, error) { return 0, w.logs[1].Remove() },
		"not reported": func(w *world) (time.Duration, error) { return 5 * time.Minute, w.mem.RemoveAll(folder(1)) },
	} {
		w := filledWorld(t)
		if _, data := w.released(); !bytes.Contains(data, signature(1)) {
			t.Fatal("no released file has the partition")
		}
		before, _ := w.mem.Free()
		found, err := remove(w)
		w.must(errors.Join(err, w.sweep(found, false), w.sweep(shared.FreeAfter, false)))
		if _, data := w.released(); bytes.Contains(data, signature(1)) {
			t.Errorf("%s: bytes of the deleted partition stay", name)
		}
		if after, _ := w.mem.Free(); after-before < 15*2*largeBytes {
			t.Errorf("%s: %d bytes were freed", name, after-before)
		}
		if _, unneeded := w.sweeper.Bytes(); unneeded != 0 {
			t.Errorf("%s: %d bytes still wait", name, unneeded)
		}
		w.logs[1], err = segment.Open(segment.Config{FS: w.disk, Dir: folder(1)})
		w.must(err)
		w.mustRead()
	}
}

// Nothing of a group is freed while its segments are not known, however long that lasts.
func TestUndecidedGroupsKeepEverything(t *testing.T) {
	w := newWorld(t, 1)
	w.must(w.open())
	w.fill(20)
	for _, err := range []error{shared.ErrUndecided, errDisk} {
		w.now = w.now.Add(time.Hour)
		got := w.sweeper.Sweep(t.Context(), w.now, func(record.PartitionID) (shared.ReferencedRanges, error) { return nil, err }, shared.Hurried)
		if (got != nil) != (err == errDisk) {
			t.Errorf("with %q, the sweep returns %v", err, got)
		}
		w.mustRead()
	}
}

// The journal uses a file again that has lost all its entries, instead of allocating a new one.
func TestEmptyFilesAreUsedAgain(t *testing.T) {
	w := filledWorld(t)
	for p := range partitions {
		w.must(w.retain(p, 1))
	}
	w.must(w.sweep(time.Second, false))
	w.disk.Add(disk.Rule{Err: errDisk, When: func(c disk.Call) bool { return c.Op == disk.OpCreate && strings.HasPrefix(c.Name, "journal/") }})
	w.fill(5)
	w.must(w.sweep(time.Minute, true))
	w.mustRead()
}

// A file can be released while a segment is about to refer to it: the journal has written the
// entry again. The file then stays until the segment exists.
func TestBorrowedEntriesStay(t *testing.T) {
	w := filledWorld(t)
	w.must(errors.Join(w.logs[0].Roll(), w.retain(0, 0), w.produce(0, largeBytes), w.flush()))
	e := w.entries[0][len(w.entries[0])-1]
	released := false
	w.disk.Before(func(c disk.Call) {
		if c.Op != disk.OpCreate || !strings.HasPrefix(c.Name, folder(0)) || released {
			return
		}
		// Partition 0 has borrowed the entry, and has no segment yet.
		released = true
		for range 12 {
			w.must(errors.Join(w.produce(1, 2*largeBytes), w.flush(), w.writeSegments(1), w.flush()))
		}
		moved, err := w.journal.Relocate(idOf(0), []raftpb.Entry{{Index: uint64(e.Index), Term: 1, Data: e.Data}})
		for more := true; more && err == nil; {
			more, err = w.journal.Prepare()
		}
		if !moved || err != nil {
			t.Fatalf("relocated: %t, %v", moved, err)
		}
		w.must(w.sweep(time.Hour, true))
	})
	w.must(w.writeSegments(0))
	if in, _ := w.logs[0].Active(); !released || in.SharedBytes == 0 {
		t.Fatalf("the segment has no reference: %+v", in)
	}
	w.must(w.sweep(time.Hour, true))
	w.mustRead()
}

// A follower drops an entry that was never committed. The segment must not refer to it, although
// the entry that replaces it has the same index and is in no shared file.
func TestReplacedEntriesGetNoReference(t *testing.T) {
	w := filledWorld(t)
	w.must(errors.Join(w.produce(0, largeBytes), w.flush()))
	w.entries[0] = w.entries[0][:len(w.entries[0])-1]
	w.must(errors.Join(w.produce(0, 200), w.flush(), w.writeSegments(0)))
	w.mustRead()
}

// A read that loses its batch to retention is out of range. It does not report damage.
func TestReadDuringRetentionFindsNoDamage(t *testing.T) {
	w := filledWorld(t)
	first := w.logs[0].Segments()[1]
	done := false
	w.disk.Before(func(c disk.Call) {
		if c.Op == disk.OpRead && strings.HasSuffix(c.Name, ".shared") && !done {
			done = true
			w.must(errors.Join(w.retain(0, 1), w.sweep(time.Second, true)))
		}
	})
	if _, err := w.logs[0].Read(first.Base, 1, first.Next); !errors.Is(err, logio.ErrOffsetOutOfRange) {
		t.Errorf("the read returns %v", err)
	}
}

// A flipped bit in a shared file is found by the scrub, never reaches a reader, and is repaired
// with the segment. If it hits the file's contents, the file stays whole.
func TestRotInSharedFiles(t *testing.T) {
	repairs := 0
	for seed := range uint64(20) {
		w := filledWorld(t)
		w.mem.Rot(rand.New(rand.NewPCG(seed, 1)), func(name string) bool { return strings.HasSuffix(name, ".shared") })
		for p, l := range w.logs {
			w.must(l.Roll())
			for _, in := range l.Segments() {
				_, err := l.Check(in, 0, 1<<30)
				w.must(err)
			}
			for _, d := range l.Damaged() {
				if what := w.unreadable(); !strings.Contains(what, ".shared at byte") {
					t.Errorf("seed %d: a reader gets %q, want the name of the shared file", seed, what)
				}
				rebuilt, err := l.Rebuild(d.Info, func(s segment.MissingRange, to *segment.Refill) error {
					return to.Add(w.entries[p][s.First-1 : s.Last])
				})
				w.must(err)
				w.must(l.Use(rebuilt))
				repairs++
			}
		}
		w.must(w.sweep(time.Hour, true))
		w.mustRead()
	}
	if repairs < 10 {
		t.Errorf("only %d repairs", repairs)
	}
}

// Without its contents, a file gets no hole and is not removed.
func TestDamagedContentsFreeNothing(t *testing.T) {
	w := newWorld(t, 1)
	w.must(w.open())
	w.fill(20)
	w.disk.Add(disk.Rule{FlipBit: 8 * (fileBytes - disk.BlockBytes + 40), When: func(c disk.Call) bool {
		return c.Op == disk.OpRead && c.Offset == fileBytes-disk.BlockBytes && strings.HasSuffix(c.Name, ".shared")
	}})
	_, before := w.released()
	w.must(w.sweep(time.Hour, true))
	if _, after := w.released(); !bytes.Equal(before, after) {
		t.Error("the sweep has changed a file")
	}
}

// The copy of a segment on another disk needs no shared file. It follows a segment that grows, and
// a damaged batch stays damaged.
func TestExpansionHasTheBatches(t *testing.T) {
	w := filledWorld(t)
	from := segment.Config{FS: w.disk, Dir: folder(0), Identity: segment.Identity{Partition: idOf(0)}, Shared: w.store}
	w.must(errors.Join(w.logs[0].Roll(), w.retain(0, 0)))
	w.fill(1)
	in, _ := w.logs[0].Active()
	to, damaged := disk.NewMem(0), disk.NewMem(0)
	expand := func(x *segment.Expansion, to *disk.Mem) *segment.Expansion {
		var err error
		if x == nil {
			w.must(to.MkdirAll(from.Dir))
			x, err = segment.NewExpansion(from, in, to)
		}
		w.must(errors.Join(err, x.Advance(t.Context(), w.logs[0].Segments()[0])))
		return x
	}
	x := expand(nil, to)
	w.fill(1)
	w.must(w.logs[0].Roll())
	expand(x, to)
	w.disk.Add(disk.Rule{Err: fs.ErrNotExist, When: func(c disk.Call) bool { return c.Op == disk.OpOpen && strings.HasPrefix(c.Name, "journal/") }})
	expand(nil, damaged)
	w.disk.Clear()

	open := func(d *disk.Mem) *segment.Log {
		l, err := segment.Open(segment.Config{FS: d.CrashClone(w.rng), Dir: from.Dir, Identity: from.Identity, Durable: record.Index(w.flushed[0])})
		w.must(err)
		return l
	}
	w.logs[0] = open(to)
	w.mustRead()
	if _, err := open(damaged).Read(in.Base, 1, in.Next); !errors.Is(err, segment.ErrCorrupt) {
		t.Errorf("the copy of a lost batch reads with %v", err)
	}
}

// The batches of a partition that is alone on its disk need one read of each file.
func TestAdjacentBatchesComeInOneRead(t *testing.T) {
	w := filledWorld(t)
	w.must(errors.Join(w.logs[0].Roll(), w.retain(0, 0)))
	for range 6 {
		w.must(errors.Join(w.produce(0, largeBytes), w.flush()))
	}
	w.must(w.writeSegments(0))
	reads := 0
	w.disk.Before(func(c disk.Call) {
		if c.Op == disk.OpRead && strings.HasPrefix(c.Name, "journal/") {
			reads++
		}
	})
	if batches, err := w.logs[0].Read(w.start[0], 1<<20, w.start[0]+6); len(batches) != 6 || reads < 1 || reads > 2 {
		t.Errorf("%d batches in %d reads: %v", len(batches), reads, err)
	}
	w.mustRead()
}

// A partition that loses a segment in each sweep has its folder listed rarely, unless the caller
// needs the exact space.
func TestFrequentChangesAreCheckedTogether(t *testing.T) {
	w := filledWorld(t)
	checks := 0
	sweep := func(u shared.Urgency) {
		w.now = w.now.Add(time.Second)
		w.must(w.sweeper.Sweep(t.Context(), w.now, func(id record.PartitionID) (shared.ReferencedRanges, error) {
			checks++
			return w.needs(id)
		}, u))
	}
	for range 5 {
		w.store.Changed(idOf(0))
		sweep(shared.Paced)
	}
	paced := checks
	if sweep(shared.Exact); paced != 1 || checks != 2 {
		t.Errorf("%d checks in paced sweeps and %d in an exact one, want one each", paced, checks-paced)
	}
}

// New entries alone are no reason to look at a partition's folder. Each look syncs a directory.
func TestGrowingPartitionsAreNotAskedAgain(t *testing.T) {
	w := filledWorld(t)
	w.fill(10)
	asked := 0
	w.disk.Before(func(c disk.Call) {
		if c.Op == disk.OpSyncDir && strings.HasPrefix(c.Name, "partitions/") {
			asked++
		}
	})
	if w.must(w.sweep(time.Minute, false)); asked > 0 {
		t.Errorf("the sweep has synced %d folders", asked)
	}
}

// placeOfNewest returns the place of the newest entry of partition 0, and false if it has none.
func (w *world) placeOfNewest() (shared.Location, bool) {
	e := w.entries[0][len(w.entries[0])-1]
	places := w.store.Borrow(idOf(0), e.Index, 1, func(int) shared.Key { return shared.KeyOf(e.Index, e.Term, e.Data) })
	defer w.store.Return(places)
	if places == nil {
		return shared.Location{}, false
	}
	return places[0], true
}

// A segment cannot refer to an entry before the journal has flushed it.
func TestOnlyDurableEntriesHaveAPlace(t *testing.T) {
	w := filledWorld(t)
	w.must(w.produce(0, largeBytes))
	if at, ok := w.placeOfNewest(); ok {
		t.Errorf("before the flush, the entry is at %+v", at)
	}
	w.must(w.flush())
	if _, ok := w.placeOfNewest(); !ok {
		t.Error("after the flush, the entry has no place")
	}
}

// The CRC of a batch covers neither its offset nor its leader epoch. If they differ from the
// reference, the batch is damaged or is another one, and no reader gets it.
func TestBatchMustMatchItsReference(t *testing.T) {
	const lastOffsetByte, lastEpochByte = 7, 15
	w := filledWorld(t)
	w.must(errors.Join(w.produce(0, largeBytes), w.flush(), w.writeSegments(0)))
	at, _ := w.placeOfNewest()
	_, _, end := w.logs[0].End()
	for _, changed := range []int64{lastOffsetByte, lastEpochByte} {
		w.disk.Clear()
		w.disk.Add(disk.Rule{FlipBit: 8 * (at.Position + changed), When: func(c disk.Call) bool {
			return c.Op == disk.OpRead && strings.HasPrefix(c.Name, "journal/")
		}})
		if batches, err := w.logs[0].Read(end-1, 1, end); !errors.Is(err, segment.ErrCorrupt) {
			t.Errorf("with another byte %d, the read returns %d batches and %v", changed, len(batches), err)
		}
	}
}

func TestBatchesDoNotKeepManyMarks(t *testing.T) {
	const rounds, batchBytes = 20, 30 << 10
	w := newWorld(t, 1)
	w.must(w.open())
	for range rounds {
		w.must(errors.Join(w.produce(0, batchBytes), w.flush()))
		for range 5 { // each mark takes a block
			w.must(errors.Join(w.writeSegments(0), w.flush()))
		}
		for more := true; more; {
			var err error
			more, err = w.journal.Prepare()
			w.must(err)
		}
	}
	w.must(w.sweep(time.Hour, true))
	w.mustRead()
	_, data := w.released()
	batches := int64(bytes.Count(data, signature(0)) * len(signature(0)))
	if needed, _ := w.sweeper.Bytes(); batches == 0 || needed > batches*5/4 {
		t.Errorf("%d bytes of batches keep %d bytes", batches, needed)
	}
}

// A large entry that stays uncommitted is relocated again and again. Its old copies must not stay.
func TestRelocatedEntryLeavesNoCopies(t *testing.T) {
	w := filledWorld(t)
	w.must(errors.Join(w.produce(0, 2*largeBytes), w.flush()))
	stuck := w.entries[0][len(w.entries[0])-1]
	relocate := func(times int) int64 {
		for range times {
			for range 10 {
				w.must(errors.Join(w.produce(1, 2*largeBytes), w.flush(), w.retain(1, 1)))
			}
			if wrote, err := w.journal.Relocate(idOf(0), []raftpb.Entry{{Index: uint64(stuck.Index), Term: 1, Data: stuck.Data}}); !wrote {
				t.Fatalf("the entry was not relocated: %v", err)
			}
			w.must(errors.Join(w.flush(), w.sweep(time.Hour, true)))
		}
		bytes, _ := w.sweeper.Bytes()
		return bytes
	}
	if before, after := relocate(5), relocate(40); after > before+fileBytes {
		t.Errorf("the shared files have grown from %d to %d bytes", before, after)
	}
	w.must(errors.Join(w.writeSegments(0), w.flush(), w.sweep(time.Hour, true)))
	w.mustRead()
}

// A partition is deleted before the journal releases its first file. A disk that is short of space
// gets its bytes back with the next sweep.
func TestHurriedSweepFindsShortLivedPartitions(t *testing.T) {
	w := newWorld(t, 1)
	w.must(w.open())
	produce := func(p, batches int) {
		for range batches {
			w.must(errors.Join(w.produce(p, 2*largeBytes), w.flush(), w.writeSegments(p), w.flush()))
		}
	}
	produce(1, 30)
	produce(0, 1)
	w.must(errors.Join(w.logs[0].Remove(), w.sweep(0, false)))
	produce(1, 30)
	w.must(w.sweep(time.Second, true))
	if _, data := w.released(); bytes.Contains(data, signature(0)) {
		t.Error("bytes of the deleted partition stay")
	}
}
