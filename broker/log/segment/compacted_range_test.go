package segment

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"testing"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// thinned rewrites a sealed segment with every third batch only, and holes in the
// place of the others.
func thinned(t *testing.T, l *Log, in Info) *Replacement {
	t.Helper()
	r, err := l.Rewrite([]Info{in}, func(add func(*CompactedRange) error) (CompactionProgress, error) {
		err := l.Pieces(in, func(p *CompactedRange) error {
			out := *p
			out.Batches = nil
			for _, raw := range p.Batches {
				b := record.Batch(raw)
				if b.BaseOffset()%3 != 0 {
					b = record.NewHole(b.BaseOffset(), b.NextOffset(), b.Epoch())
				}
				out.Batches = append(out.Batches, b)
			}
			return add(&out)
		})
		return CompactionProgress{To: in.Next, AtMs: 7, Tombstones: 2}, err
	})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// checkThinned reads a log of which some segments were thinned.
func checkThinned(t *testing.T, l *Log, s *story) {
	t.Helper()
	index, term, next := l.End()
	if last := s.all[len(s.all)-1]; index != last.Index || term != last.Term || next != s.next {
		t.Fatalf("log ends at (%d, %d, %d)", index, term, next)
	}
	sparse := func(o record.Offset) bool {
		for _, in := range l.Segments() {
			if in.Base <= o && o < in.Next {
				return in.Sparse
			}
		}
		return false
	}
	want := s.batches(0, s.next)
	for _, bytesMax := range []int{1, 5000, 1 << 20} {
		got := readAllBatches(t, l, 0, bytesMax)
		if len(got) != len(want) {
			t.Fatalf("%d batches, want %d", len(got), len(want))
		}
		for i, b := range got {
			if gone := b.Hole(); b.BaseOffset() != want[i].BaseOffset() || b.NextOffset() != want[i].NextOffset() || b.Epoch() != want[i].Epoch() ||
				gone != (sparse(b.BaseOffset()) && b.BaseOffset()%3 != 0) || !gone && !bytes.Equal(b, want[i]) {
				t.Fatalf("batch at %d is not what it was", want[i].BaseOffset())
			}
		}
	}
	for ts := int64(0); ts < int64(s.index)*1000; ts += 4321 {
		o, at, ok, err := l.Find(context.Background(), ts)
		if err != nil || ok && (at < ts || sparse(o) && o%3 != 0 && !func() bool { got, _ := l.Read(o, 1, s.next); return !record.Batch(got[0]).Hole() }()) {
			t.Fatalf("find %d: %d at %d, %v", ts, o, at, err)
		}
	}
}

// A segment of which only some batches are left takes the place of the whole one:
// every way to read it goes on, across restarts, with and without its index, and
// other replicas get it piece by piece.
func TestThinnedSegmentIsRead(t *testing.T) {
	mem := disk.NewMem(0)
	l, s := rotLog(t, mem, 900)
	for _, in := range l.Segments()[:2] {
		if err := l.Use(thinned(t, l, in)); err != nil {
			t.Fatal(err)
		}
	}
	checkThinned(t, l, s)
	in := l.Segments()[0]
	if !in.Sparse || in.Cleaned != (CompactionProgress{To: in.Next, AtMs: 7, Tombstones: 2}) {
		t.Errorf("%+v", in)
	}
	if _, err := l.Entries(in.First, in.Last, 100); !errors.Is(err, ErrSparse) {
		t.Errorf("entries of what was compacted: %v", err)
	}
	for at := record.Index(1); at <= in.Last; {
		p, err := l.Piece(at)
		if err != nil || p.First > at || p.Last < at {
			t.Fatalf("piece at %d: %+v, %v", at, p, err)
		}
		at = p.Last + 1
	}
	if err := l.SetCleaned(in, CompactionProgress{To: 3}); err != nil {
		t.Fatal(err)
	}
	l, _ = reopened(t, l, mem, s.index)
	if got := l.Segments()[0]; got.Cleaned != (CompactionProgress{To: 3}) || got.Name != in.Name {
		t.Errorf("opened again: %+v", got)
	}
	checkThinned(t, l, s)
	if err := mem.Remove(l.IndexPath(in)); err != nil {
		t.Fatal(err)
	}
	l, _ = reopened(t, l, mem, s.index)
	if got := l.Segments()[0]; got.Cleaned != (CompactionProgress{}) || !got.Sparse {
		t.Errorf("without its index: %+v", got)
	}
	checkThinned(t, l, s)
}

// cutAt does work on a log whose power fails at the call that changes the disk at that
// place, and says whether it came to its end.
func (l *Log) cutAt(mem *disk.Mem, at int, work func()) (done bool) {
	faulty, calls := disk.NewFault(mem), 0
	faulty.Before(func(c disk.Call) {
		if c.Changes() {
			if calls == at {
				panic(powerCut{})
			}
			calls++
		}
	})
	l.cfg.FS, l.cache = faulty, NewCache(4, 1<<20).forLog()
	defer func() {
		if r := recover(); r != nil && r != (powerCut{}) {
			panic(r)
		}
	}()
	work()
	return true
}

// The power fails at any write while segments are thinned: each is whole or
// thinned, and none is left twice.
func TestThinningSurvivesCrashAtAnyWrite(t *testing.T) {
	for at, done := 0, false; !done; at++ {
		mem := disk.NewMem(0)
		l, s := rotLog(t, mem, 900)
		done = l.cutAt(mem, at, func() {
			for _, in := range l.Segments()[:2] {
				if err := l.Use(thinned(t, l, in)); err != nil {
					t.Fatal(err)
				}
				if err := l.SetCleaned(l.Segments()[1], CompactionProgress{To: 1}); err != nil {
					t.Fatal(err)
				}
			}
		})
		mem.Crash(rand.New(rand.NewPCG(uint64(at), 1)))
		l, err := Open(Config{FS: mem, Dir: "log", Identity: testIdentity, Durable: s.index})
		if err != nil {
			t.Fatalf("call %d: %v", at, err)
		}
		checkThinned(t, l, s)
		if names, _ := mem.List("log"); len(names) > 6 {
			t.Errorf("call %d: files are left over: %v", at, names)
		}
	}
}

// joined makes one segment of several, as compaction does.
func joined(l *Log, run []Info) (*Replacement, error) {
	return l.Rewrite(run, func(add func(*CompactedRange) error) (CompactionProgress, error) {
		for _, in := range run {
			if err := l.Pieces(in, add); err != nil {
				return CompactionProgress{}, err
			}
		}
		return CompactionProgress{To: run[len(run)-1].Next, AtMs: 8}, nil
	})
}

// Segments that follow each other become one: every way to read them goes on, a reader
// that had begun with the old ones too, and the power may fail at any write.
func TestJoiningSurvivesCrashAtAnyWrite(t *testing.T) {
	for at, done := 0, false; !done; at++ {
		mem := disk.NewMem(0)
		l, s := rotLog(t, mem, 900)
		for _, in := range l.Segments()[:2] {
			if err := l.Use(thinned(t, l, in)); err != nil {
				t.Fatal(err)
			}
		}
		done = l.cutAt(mem, at, func() {
			run := l.Segments()[:2]
			before := l.look(func(in *Info) bool { return in.Last >= run[1].First })
			r, err := joined(l, run)
			if err != nil {
				t.Fatal(err)
			}
			if err := l.Use(r); err != nil {
				t.Fatal(err)
			}
			got := l.Segments()[0]
			if got.First != run[0].First || got.Last != run[1].Last || got.Cleaned.To != run[1].Next {
				t.Errorf("%+v was made of %+v", got, run)
			}
			if _, _, err := l.begin(&before.parts[0]); !errors.Is(err, errReplaced) {
				t.Errorf("a reader of what was joined is told %v", err)
			}
			checkThinned(t, l, s)
			// What a crash has left of the old ones must not be there without the new one.
			if err := l.RemoveBefore(got.Next); err != nil {
				t.Fatal(err)
			}
		})
		mem.Crash(rand.New(rand.NewPCG(uint64(at), 1)))
		l, err := Open(Config{FS: mem, Dir: "log", Identity: testIdentity, Durable: s.index})
		if err != nil {
			t.Fatalf("call %d: %v", at, err)
		}
		if l.Segments()[0].Base == 0 {
			checkThinned(t, l, s)
		}
		if names, _ := mem.List("log"); len(names) > 6 {
			t.Errorf("call %d: files are left over: %v", at, names)
		}
	}
}

// What a crash has left of joined segments goes before the one that was made of them may: a
// second crash, while retention removes that, brings none back to stand alone.
func TestLeftoversOfJoinedSegmentsGoForGood(t *testing.T) {
	for seed := range uint64(400) {
		rng := rand.New(rand.NewPCG(seed, 2))
		mem := disk.NewMem(0)
		l, err := Open(Config{FS: mem, Dir: "log", Identity: testIdentity})
		if err != nil {
			t.Fatal(err)
		}
		s := newStory(100)
		for range 6 {
			if err := errors.Join(l.Append(s.add(t, 4)), l.Roll()); err != nil {
				t.Fatal(err)
			}
		}
		l.cutAt(mem, 5+rng.IntN(40), func() {
			r, err := joined(l, l.Segments()[:5])
			if err == nil {
				err = l.Use(r)
			}
			if err == nil {
				err = l.RemoveBefore(l.Segments()[0].Next)
			}
			if err != nil {
				t.Fatal(err)
			}
		})
		for range 2 {
			mem.Crash(rng)
			if l, err = Open(Config{FS: mem, Dir: "log", Identity: testIdentity, Durable: s.index}); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			l.cutAt(mem, rng.IntN(6), func() {
				infos := l.Segments()
				if len(infos) == 1 {
					return // one stays
				}
				if err := l.RemoveBefore(infos[0].Next); err != nil {
					t.Fatal(err)
				}
			})
		}
	}
}

// The seal of a rewrite replaces the old segment, so it must never happen before the last piece.
func TestRewriteThatOutgrowsASegmentLosesNothing(t *testing.T) {
	mem := disk.NewMem(0)
	l, s := rotLog(t, mem, 900)
	in := l.Segments()[0]
	out, err := l.beside(in)
	if err != nil {
		t.Fatal(err)
	}
	out.cfg.SegmentBytes = in.DiskBytes() / 2
	if err := l.Pieces(in, out.AppendPiece); err == nil || len(out.sealed) > 0 {
		t.Fatalf("the rewrite has sealed %d segments, and returns %v", len(out.sealed), err)
	}
	if err := out.Close(); err != nil {
		t.Fatal(err)
	}
	l, _ = reopened(t, l, mem, s.index)
	checkThinned(t, l, s)
}
