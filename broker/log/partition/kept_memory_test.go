package partition

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/disk"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// A client can delete the million records of one small batch one by one.
func TestCommandsDoNotPileUpInMemory(t *testing.T) {
	w := newWorld(t)
	w.budget = NewBudget(1<<30, 10_000)
	w.open().append(w.batch(400, 0, nil))
	w.write(false)
	for at := range record.Offset(400) {
		w.woken = false
		if _, err := w.p.Trim(t.Context(), at); err != nil {
			t.Fatal(err)
		}
		if w.woken && w.p.Due(1<<20, time.Hour) {
			w.write(false)
		}
	}
	if n := len(w.p.tail.entries); n > 200 {
		t.Errorf("%d entries are in memory", n)
	}
}

func TestIdlePartitionKeepsNoAnsweredWaiters(t *testing.T) {
	list := make(waiters, 1000, 1024)
	if done := list.upTo(0, stageCommit); len(done) != 1000 || list != nil {
		t.Errorf("%d are answered; the list keeps its array: %v", len(done), list != nil)
	}
}

// oneChunk is a bucket that returns the same batches for each read.
type oneChunk struct {
	Remote
	batches [][]byte
}

func (c oneChunk) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	if r.Reserve != nil && !r.Reserve(ctx, 31<<20) {
		return logio.ReadResult{}, nil
	}
	return logio.ReadResult{Batches: c.batches}, nil
}

// The last stable offset can end a read before the large batch of a chunk.
func TestSmallBatchDoesNotKeepALargeChunk(t *testing.T) {
	p, _ := newReplica(t)
	small, large := makeBatch(t, record.Builder{}, 0, 1, 1), makeBatch(t, record.Builder{}, 0, 1, 2<<20)
	large.SetBaseOffset(1)
	p.remote = oneChunk{batches: [][]byte{small, large}}
	g := readState{limit: 1, minOne: true, mode: logio.WholeChunks}
	if err := p.gatherRemote(t.Context(), &g); err != nil || len(g.batches) != 1 || &g.batches[0][0] == &small[0] {
		t.Errorf("want a copy of one batch, got %d batches: %v", len(g.batches), err)
	}
}

func TestReadFromTheBucketAsksForMemory(t *testing.T) {
	p, _ := newReplica(t)
	p.remote = oneChunk{batches: [][]byte{makeBatch(t, record.Builder{}, 0, 1, 1)}}
	for want, granted := range []bool{false, true} {
		g := readState{limit: 1, minOne: true, reserve: func(context.Context, int) bool { return granted }}
		if err := p.gatherRemote(t.Context(), &g); err != nil || len(g.batches) != want {
			t.Errorf("granted is %t: %d batches, %v", granted, len(g.batches), err)
		}
	}
}

func TestLocalSearchesTakeTurns(t *testing.T) {
	w := newWorld(t)
	slow := disk.NewFault(w.mem)
	w.fs = slow
	w.open().append(w.batch(1, 10, nil))
	w.write(false)
	synctest.Test(t, func(t *testing.T) {
		var reads atomic.Int32
		proceed := make(chan struct{})
		defer close(proceed)
		slow.Before(func(c disk.Call) {
			if c.Op == disk.OpRead {
				reads.Add(1)
				<-proceed
			}
		})
		search := func(user string, ts int64) int32 {
			go w.p.Find(fair.WithClient(t.Context(), fair.Client{User: user}), ts, logio.ReadUncommitted)
			synctest.Wait()
			return reads.Load()
		}
		for range 8 {
			search("greedy", 0)
		}
		if greedy, all := search("greedy", logio.TimeMaxTimestamp), search("other", 0); greedy > 4 || all != greedy+1 {
			t.Errorf("one user has %d reads at once, and two have %d", greedy, all)
		}
	})
}

func TestReadWaitsForMemoryWithoutBuffers(t *testing.T) {
	w := newWorld(t)
	w.budget, w.fileBytes, w.settings.MaxMessageBytes = NewBudget(1<<30, 0), 64<<20, 4<<20
	w.open()
	w.p.Append(logio.AppendRequest{Batch: w.batch(1, 2<<20, nil), Acks: logio.AcksAll, Done: func(logio.AppendResult) {}})
	w.step()
	w.write(false)
	g, held := &readState{limit: 1, left: 1 << 20, minOne: true, ahead: new(logio.ReadAhead)}, int64(-1)
	g.reserve = func(context.Context, int) bool { held = g.lease.Bytes() + int64(len(g.ahead.Blocks)); return true }
	if err := w.p.gather(t.Context(), g); err != nil || len(g.batches) != 1 || held != 0 {
		t.Errorf("%d batches after a wait with %d bytes: %v", len(g.batches), held, err)
	}
}

func TestReadsFromMemoryContinueAfterEachPiece(t *testing.T) {
	const batches = 2*collectedMax + 1
	w := newWorld(t)
	w.open()
	for i := range batches {
		w.p.Append(logio.AppendRequest{Batch: w.batch(1, 1, nil), Acks: logio.AcksAll, Done: func(logio.AppendResult) {}})
		if i%100 == 0 {
			w.step()
		}
	}
	w.step()
	if n := len(w.p.tail.collect(0, batches, 1<<30, true)); n != collectedMax {
		t.Errorf("one piece has %d batches", n)
	}
	res, err := w.p.Read(t.Context(), logio.ReadRequest{BytesMax: 1 << 30, MinOne: true, CurrentEpoch: -1})
	if found := w.p.inMemory(0, batches); err != nil || len(res.Batches) != batches || len(found) != batches {
		t.Errorf("a read has %d batches, a search %d: %v", len(res.Batches), len(found), err)
	}
}
