package partition

import (
	"context"
	"runtime"
	"slices"
	"testing"
	"time"
	"weak"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/disk"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// Due asks for a write by bytes, by age, and by Seal; a segment is sealed by
// segment.bytes, segment.ms and Seal, and an empty one never.
func TestWhenToWriteAndSeal(t *testing.T) {
	w := newWorld(t)
	w.settings.SegmentBytes = 20 << 10
	w.settings.SegmentAge = time.Minute
	w.open()
	w.write(true) // the empty entry of the term
	if w.p.Due(1000, time.Second) || len(w.p.Sealed(0)) != 0 {
		t.Fatal("an empty log is due or sealed")
	}
	w.append(w.batch(1, 500, nil))
	if w.p.Due(1000, time.Second) || !w.p.Due(100, time.Hour) {
		t.Error("due by bytes is wrong")
	}
	w.now = w.now.Add(time.Second)
	if !w.p.Due(1000, time.Second) {
		t.Error("not due by age")
	}
	w.write(false)
	if pending := w.p.Pending().Bytes; pending != 0 || w.p.Due(1, 0) || len(w.p.Sealed(0)) != 0 {
		t.Errorf("%d bytes pending after a write", pending)
	}
	w.p.Seal()
	if !w.p.Due(1000, time.Hour) {
		t.Error("Seal is not due")
	}
	w.write(false)
	if s := w.p.Sealed(0); len(s) != 1 || s[0].Next != 1 || w.p.Due(1000, time.Hour) {
		t.Errorf("sealed %+v", s)
	}
	w.append(w.batch(1, 500, nil))
	w.write(false)
	w.now = w.now.Add(time.Minute)
	if !w.p.Due(1000, time.Hour) {
		t.Error("an old segment is not due")
	}
	w.write(false)
	for range 5 {
		w.append(w.batch(1, 6000, nil))
		w.write(false)
	}
	if s := w.p.Sealed(0); len(s) != 4 || s[1].Next != 2 || s[2].Next-s[2].Base != 2 {
		t.Errorf("sealed %+v", s)
	}
}

// segment.ms counts on when a broker is started again.
func TestAgeOfSegmentOutlivesRestart(t *testing.T) {
	w := newWorld(t)
	w.settings.SegmentAge = time.Minute
	w.open()
	w.append(w.batch(1, 500, nil))
	w.write(false)
	for range 2 {
		w.now = w.now.Add(40 * time.Second)
		w.close()
		w.open()
	}
	w.write(false)
	if s := w.p.Sealed(0); len(s) != 1 || s[0].Next != 1 {
		t.Errorf("80 s after its first record, with two restarts in between, sealed are %+v", s)
	}
}

// A group too busy to take a mark is told by the next step.
func TestBusyRelease(t *testing.T) {
	p, g := newReplica(t)
	g.term(t, 1, true)
	p.Append(logio.AppendRequest{Batch: idempotent(t, 0), Acks: logio.AcksLeader, Done: func(logio.AppendResult) {}})
	g.machine.Commit(2)
	g.busy = multiraft.ErrBusy
	if err := p.WriteSegments(context.Background(), false); err != nil {
		t.Fatal(err)
	}
	if g.mark.Index != 0 || !p.Due(1<<20, time.Hour) {
		t.Fatalf("mark %d", g.mark.Index)
	}
	g.busy = nil
	if err := p.WriteSegments(context.Background(), false); err != nil {
		t.Fatal(err)
	}
	if g.mark.Index != 2 || p.Due(1<<20, time.Hour) {
		t.Fatalf("mark %d", g.mark.Index)
	}
}

// A write ends and releases its entries, although a new batch is committed during each sync.
func TestSteadyProducerDoesNotProlongAWrite(t *testing.T) {
	fs := disk.NewFault(disk.NewMem(0))
	p, g := newReplicaOn(t, fs)
	g.term(t, 1, true)
	sent := int32(0)
	produce := func() {
		p.Append(logio.AppendRequest{Batch: idempotent(t, sent), Acks: logio.AcksLeader, Done: func(logio.AppendResult) {}})
		g.machine.Commit(g.last)
		sent++
	}
	produce()
	fs.Before(func(c disk.Call) {
		if c.Changes() && sent < 100 {
			produce()
		}
	})
	if err := p.WriteSegments(t.Context(), false); err != nil || g.mark.Index != 2 || !p.Due(1, time.Hour) {
		t.Errorf("the write ended at entry %d, after %d batches: %v", g.mark.Index, sent, err)
	}
}

// BenchmarkAppend asks what the partition itself costs per idempotent batch of
// 16 KiB, from Append to the answer: go test -bench Append -benchmem.
func BenchmarkAppend(b *testing.B) {
	p, g := newReplica(b)
	g.term(b, 1, true)
	batch := makeBatch(b, record.Builder{Producer: &record.Producer{ID: 5}}, 1000, 1, 16<<10)
	b.SetBytes(int64(len(batch)))
	b.ReportAllocs()
	for i := 0; b.Loop(); i++ {
		one := slices.Clone(batch)
		one[56], one[55], one[54], one[53] = byte(i), byte(i>>8), byte(i>>16), byte(i>>24)
		p.Append(logio.AppendRequest{Batch: one, Acks: logio.AcksAll, Done: func(r logio.AppendResult) {
			if r.Err != nil {
				b.Fatal(r.Err)
			}
		}})
		g.machine.Commit(g.last)
		if i%1000 == 999 {
			if err := p.WriteSegments(context.Background(), false); err != nil {
				b.Fatal(err)
			}
		}
	}
}

// The loop that writes segments seldom looks at an idle partition. So whatever makes a write due
// wakes it, and Pending says when time alone will.
func TestWhatMakesAWriteDueWakesTheLoop(t *testing.T) {
	for name, event := range map[string]func(*world){
		"record": func(w *world) { w.append(w.batch(1, 500, nil)) },
		"seal":   func(w *world) { w.p.Seal() },
		"lower segment.ms": func(w *world) {
			w.settings.SegmentAge = time.Second
			w.p.Configure(w.settings)
		},
		"lower segment.bytes": func(w *world) {
			w.settings.SegmentBytes = 100
			w.p.Configure(w.settings)
		},
		"follower needs a snapshot": func(w *world) {
			_ = w.p.StateMachine().Append(multiraft.Entry{Index: w.p.live.index + 1, Term: w.p.live.term})
			_, _ = w.p.StateMachine().Snapshot(w.p.live.index)
		},
		"old segments are free": func(w *world) {
			w.p.stale, w.p.staleHeld = w.p.segments, true
			w.p.StateMachine().Restored()
		},
	} {
		w := newWorld(t)
		w.settings.SegmentAge = time.Hour
		w.open().append(w.batch(1, 500, nil))
		w.write(false)
		if got, want := w.p.Pending().SealMs, w.now.Add(time.Hour).UnixMilli(); got != want {
			t.Fatalf("the segment is to be sealed at %d, want %d", got, want)
		}
		w.now, w.woken = w.now.Add(time.Minute), false
		if w.p.Due(1, 0) {
			t.Fatal("a write is due before the event")
		}
		if event(w); !w.p.Due(1, 0) || !w.woken {
			t.Errorf("%s: due %t, woken %t", name, w.p.Due(1, 0), w.woken)
		}
	}
}

// A partition refuses appends after a failed write, so no further record can make it due.
func TestFailedWriteIsDueAgainSoon(t *testing.T) {
	w := newWorld(t)
	faulty := disk.NewFault(w.mem)
	w.fs = faulty
	w.open()
	w.append(w.batch(1, 100, nil))
	full := true
	faulty.Add(disk.Rule{When: func(c disk.Call) bool { return full && c.Op == disk.OpWrite }, Err: disk.ErrFull})
	if err := w.p.WriteSegments(t.Context(), false); err == nil || w.p.Due(1<<20, time.Hour) {
		t.Fatalf("the write returns %v, or is due again without a pause", err)
	}
	full, w.now = false, w.now.Add(time.Second)
	if !w.p.Due(1<<20, time.Hour) {
		t.Fatal("the failed write is not due after a second")
	}
	w.write(false)
	if w.now = w.now.Add(time.Second); w.p.Due(1<<20, time.Hour) {
		t.Error("a write is due after a successful one")
	}
	w.append(w.batch(1, 100, nil))
}

func TestReplayedBatchLeavesMemory(t *testing.T) {
	w := newWorld(t)
	w.open()
	w.append(w.batch(1, 5000, nil))
	w.close()
	w.open()
	at := slices.IndexFunc(w.p.tail.entries, func(e tailEntry) bool { return isBatch(e.Data) })
	replayed := weak.Make(&w.p.tail.entries[at].Data[0])
	w.write(false)
	w.step()
	w.budget.ResizeCache(0)
	if runtime.GC(); replayed.Value() != nil {
		t.Error("the batch is still in memory")
	}
	w.close()
}
