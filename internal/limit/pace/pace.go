// Package pace makes background work yield to produce and fetch. Uploads and rewrites come in
// bursts: a sealed segment, or the files of a table. At full speed a burst fills the cores,
// and requests wait. With pauses between small steps, the same work fits into the idle time before
// the next burst:
//
//	at full speed   ████████                        ████████
//	paced           █ █ █ █ █ █ █ █                 █ █ █ █ █ █ █ █
//
// A Pacer watches two latencies: journal flushes, and the time that runnable goroutines wait for a
// processor. While they are low, nothing pauses. When they rise, each kind of work (a Lane) may run
// only a little faster than its own recent average.
//
// Pacing cannot build up a backlog. The limit is always above the average, so work that is behind
// raises its own limit. In addition, a Lane has a budget for its pauses, which bounds the delay
// after a sudden rise in load. docs/decisions/0019 has the reasons.
//
// The caller runs Pacer.Run in one goroutine. All other methods are safe for concurrent use.
package pace

import (
	"context"
	"math"
	"math/bits"
	rtmetrics "runtime/metrics"
	"sync/atomic"
	"time"

	"tidewater/internal/loop"
	"tidewater/internal/observe/metrics"
)

const (
	// window is the time over which latencies are judged.
	window = time.Second
	// A window with fewer samples than samplesMin says nothing about a 99th percentile.
	samplesMin = 20
	// Latency is raised if one flush in a hundred takes over flushFactor times the median and over
	// flushSlow, or if one goroutine in a hundred waits over scheduleSlow for a processor.
	flushFactor  = 4
	flushSlow    = 2 * time.Millisecond
	scheduleSlow = time.Millisecond

	// Raised latency sets all lanes to their lowest limit at once. The limits double after each
	// calmWindows without raised latency. Above easeMax times the lowest, there is none.
	easeMax     = 8
	calmWindows = 10
)

// Pacer decides how much background work has to yield. The zero value lets it run at full speed
// until Run finds raised latency.
type Pacer struct {
	// flushes[i] counts the flushes of this window that took less than 2^i microseconds, and at least
	// half of that.
	flushes [32]atomic.Uint64
	// ease is the factor by which the lanes' limits are above their lowest; 0 is no limit.
	ease   atomic.Int64
	paused atomic.Int64 // nanoseconds, of all lanes
	calm   int          // windows since ease changed or latency was raised; Run's
}

// Flushed reports how long one flush of a journal took.
func (p *Pacer) Flushed(took time.Duration) {
	p.flushes[min(bits.Len64(uint64(max(0, took.Microseconds()))), len(p.flushes)-1)].Add(1)
}

// Run judges the latencies of each window until ctx ends.
func (p *Pacer) Run(ctx context.Context) error {
	sample := []rtmetrics.Sample{{Name: "/sched/latencies:seconds"}}
	var before []uint64
	return loop.Every(ctx, window, func() {
		rtmetrics.Read(sample)
		all := sample[0].Value.Float64Histogram() // counts since the start of the process
		recent := make([]uint64, len(all.Counts))
		if before == nil {
			before = make([]uint64, len(all.Counts))
		}
		for i, n := range all.Counts {
			recent[i], before[i] = n-before[i], n
		}
		var scheduling time.Duration
		if i, ok := percentile(recent, 99); ok && i > 0 {
			scheduling = time.Duration(all.Buckets[i] * float64(time.Second))
		}
		p.endWindow(scheduling)
	})
}

// endWindow adjusts the speed. scheduling is the window's 99th percentile of the wait for a
// processor.
func (p *Pacer) endWindow(scheduling time.Duration) {
	if p.flushesSlow() || scheduling > scheduleSlow {
		p.ease.Store(1)
		p.calm = 0
		return
	}
	if p.calm++; p.calm < calmWindows {
		return
	}
	p.calm = 0
	next := 2 * p.ease.Load()
	if next > easeMax {
		next = 0
	}
	p.ease.Store(next)
}

// flushesSlow reports whether the slowest flushes since its last call were far slower than usual.
func (p *Pacer) flushesSlow() bool {
	var counts [len(p.flushes)]uint64
	for i := range counts {
		counts[i] = p.flushes[i].Swap(0)
	}
	usual, _ := percentile(counts[:], 50)
	slowest, ok := percentile(counts[:], 99)
	least := func(bucket int) time.Duration { return time.Microsecond << bucket / 2 }
	return ok && least(slowest) > flushSlow && least(slowest) >= flushFactor*least(usual)
}

// percentile returns the bucket of a histogram that has the given percentile, and false if there
// are too few samples.
func percentile(counts []uint64, percent float64) (bucket int, ok bool) {
	var total, below uint64
	for _, n := range counts {
		total += n
	}
	rank := uint64(math.Ceil(float64(total) * percent / 100))
	for i, n := range counts {
		if below += n; below >= rank {
			return i, total >= samplesMin
		}
	}
	return 0, false
}

// Metrics returns this package's metrics.
func (p *Pacer) Metrics() metrics.Collector {
	return metrics.Collector{
		metrics.Gauge("background_speed_limit_ratio",
			"Speed limit of uploads and other work inside the broker, as a multiple of the lowest one: 1 while latency is raised, 0 for no limit.",
			func() float64 { return float64(p.ease.Load()) }),
		metrics.Counter("background_paused_seconds_total", "Time for which uploads and other work inside the broker paused in favor of produce and fetch.",
			func() float64 { return time.Duration(p.paused.Load()).Seconds() }),
	}
}
