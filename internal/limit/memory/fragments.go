package memory

import (
	"context"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"tidewater/internal/loop"
)

const (
	// Owners move their data when the gaps in the heap have grown by one part in gapsShare of the
	// figure.
	gapsShare = 16
	// gapsEvery is the time between two measurements of the gaps.
	gapsEvery = 250 * time.Millisecond
)

// OnFragmented adds a function that copies small, lasting data to new memory, and drops the old
// copies. A cache of small objects drops its entries instead. The function may wait for a lock.
//
// Go's collector moves nothing, so one string of 100 bytes can keep a span of 8 KiB. A client can
// cause that for each of its offsets: it replaces them in requests that are mostly garbage. No pool
// grows, so Exhausted does not stop that. Copies that are made in one pass share few spans.
func (b *Budget) OnFragmented(move func()) {
	if b != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.moves = append(b.moves, move)
	}
}

// measureGaps returns the free bytes in spans that also have objects.
func measureGaps() int64 {
	read := []metrics.Sample{{Name: "/memory/classes/heap/unused:bytes"}}
	metrics.Read(read)
	return int64(read[0].Value.Uint64())
}

// defragment calls the functions of OnFragmented when necessary, until ctx ends. It has its own
// goroutine, because the measurements of Run must not wait for their locks.
func (g *Governor) defragment(ctx context.Context) {
	for pause := gapsEvery; loop.Sleep(ctx, pause) == nil; {
		began := time.Now()
		g.closeGaps(measureGaps, debug.FreeOSMemory)
		pause = max(gapsEvery, time.Since(began)) // the owners get at least half of the time
	}
}

// closeGaps moves the data if memory is short and the gaps have grown. Gaps that remain have other
// causes, so they start no further pass.
func (g *Governor) closeGaps(measure func() int64, collect func()) {
	b, gaps := g.budget, measure()
	g.gapsLeft = min(g.gapsLeft, gaps)
	if !b.Short() || gaps-g.gapsLeft < max(b.total, CoveredMin)/gapsShare {
		return
	}
	b.mu.Lock()
	moves := b.moves
	b.mu.Unlock()
	began := time.Now()
	for _, move := range moves {
		move()
	}
	b.movingTime.Add(int64(time.Since(began)))
	collect()
	g.gapsLeft = measure()
}
