package pace

import (
	"context"
	"errors"
	"testing"
	"time"
)

const (
	mib  = 1 << 20
	step = 256 << 10
)

// worker does background work in simulated time.
type worker struct {
	lane  *Lane
	now   time.Time
	speed float64 // bytes per second without pauses
}

func newWorker(ease int64, delayMax time.Duration, speed float64) *worker {
	p := &Pacer{}
	p.ease.Store(ease)
	return &worker{lane: p.Lane(LaneConfig{Speedup: 2, Allowed: 32 << 20, Budget: delayMax}), now: time.Unix(1e9, 0), speed: speed}
}

// burst processes bytes in steps. It returns the time that this took, and the longest time without
// a pause.
func (w *worker) burst(bytes int) (took, unbroken time.Duration) {
	began, resumed := w.now, w.now
	for ; bytes > 0; bytes -= step {
		w.now = w.now.Add(time.Duration(step / w.speed * float64(time.Second)))
		unbroken = max(unbroken, w.now.Sub(resumed))
		if pause := w.lane.pause(w.now, step); pause > 0 {
			w.now = w.now.Add(pause)
			resumed = w.now
		}
	}
	return w.now.Sub(began), unbroken
}

// every runs a burst in each period, or back to back while it is behind. It returns the last
// burst's figures, and the longest time from when a burst was due to its end.
func (w *worker) every(period time.Duration, count, bytes int) (took, unbroken, lagMax time.Duration) {
	due := w.now
	for range count {
		w.now = later(w.now, due)
		took, unbroken = w.burst(bytes)
		lagMax, due = max(lagMax, w.now.Sub(due)), due.Add(period)
	}
	return took, unbroken, lagMax
}

// Regular bursts are stretched to about half of their period, in steps of a few milliseconds.
func TestBurstsAreSpreadOut(t *testing.T) {
	w := newWorker(1, time.Second, 1000*mib)
	took, unbroken, _ := w.every(time.Second, 60, 50*mib)
	if took < 400*time.Millisecond || took > 600*time.Millisecond || unbroken > 2*time.Millisecond {
		t.Errorf("a burst of 50 ms took %v and ran for %v without a pause; want about 500 ms and at most 2 ms", took, unbroken)
	}
}

// Without raised latency, and when the work is slow anyway, nothing pauses.
func TestNoPausesWithoutNeed(t *testing.T) {
	for name, w := range map[string]*worker{
		"low latency": newWorker(0, time.Second, 1000*mib),
		"slow store":  newWorker(1, time.Second, 20*mib),
	} {
		w.every(time.Second, 20, 10*mib)
		if paused := w.lane.pacer.paused.Load(); paused != 0 {
			t.Errorf("%s: paused for %v", name, time.Duration(paused))
		}
	}
}

// Work that arrives at any rate which the machine can do is done, however suddenly it begins: the
// lag stays below the time in which the average adapts. At the end there is no backlog.
func TestPausesBuildNoBacklog(t *testing.T) {
	const speed, delayMax = 1000 * mib, 300 * time.Millisecond
	for _, rate := range []int{20, 100, 400, 700, 950} {
		w := newWorker(1, delayMax, speed)
		began := w.now
		_, _, lagMax := w.every(time.Second, 120, rate*mib)
		if lagMax > averageOver || w.now.Sub(began) > 120*time.Second {
			t.Errorf("%d MiB/s: a burst ended up to %v after it was due, and the last one after %v", rate, lagMax, w.now.Sub(began))
		}
	}
}

// A backlog is worked off at nearly full speed, and one burst is delayed by no more than LaneConfig
// promises.
func TestDelayIsBounded(t *testing.T) {
	const speed, delayMax = 500 * mib, time.Second
	for _, work := range []time.Duration{100 * time.Millisecond, time.Second, 10 * time.Minute} {
		took, _ := newWorker(1, delayMax, speed).burst(int(work.Seconds() * speed))
		if delay := took - work; delay <= 0 || delay > min(2*delayMax+work, 5*time.Second) {
			t.Errorf("work of %v was delayed by %v", work, delay)
		}
	}
}

// Goroutines that pause at the same time wait one after the other, and pay for the time once.
func TestGoroutinesShareTheLimit(t *testing.T) {
	w := newWorker(1, time.Second, 0)
	w.lane.pause(w.now, 0)
	var last time.Duration
	for range 4 {
		pause := w.lane.pause(w.now, mib)
		if pause <= last {
			t.Fatalf("a pause of %v follows one of %v", pause, last)
		}
		last = pause
	}
	if paused := time.Duration(w.lane.pacer.paused.Load()); paused != last {
		t.Errorf("counted %v of pauses, want %v", paused, last)
	}
}

func TestPauseEndsWithItsContext(t *testing.T) {
	w := newWorker(1, time.Hour, 0)
	w.lane.pause(time.Now(), 0)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if err := w.lane.Step(ctx, 1<<30); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want %v", err, context.Canceled)
	}
}

func TestWhatCountsAsRaisedLatency(t *testing.T) {
	const ms = time.Millisecond
	for _, c := range []struct {
		name                    string
		usual, slow, scheduling time.Duration
		flushes, slowOnes       int
		want                    int64
	}{
		{"idle", 0, 0, 0, 0, 0, 0},
		{"even flushes", ms / 5, ms / 5, 0, 1000, 0, 0},
		{"a disk that is always slow", 20 * ms, 20 * ms, 0, 50, 0, 0},
		{"one slow flush in a thousand", ms / 5, 50 * ms, 0, 1000, 1, 0},
		{"slower flushes that are still fast", ms / 20, ms, 0, 1000, 100, 0},
		{"too few flushes", ms / 5, 50 * ms, 0, 5, 1, 0},
		{"two slow flushes in a hundred", ms / 5, 5 * ms, 0, 1000, 20, 1},
		{"goroutines wait", ms / 5, ms / 5, 2 * ms, 1000, 0, 1},
	} {
		var p Pacer
		for i := range c.flushes {
			if i < c.slowOnes {
				p.Flushed(c.slow)
			} else {
				p.Flushed(c.usual)
			}
		}
		if p.endWindow(c.scheduling); p.ease.Load() != c.want {
			t.Errorf("%s: the limit is %d, want %d", c.name, p.ease.Load(), c.want)
		}
	}
}

// The limit falls at once and rises slowly, until there is none.
func TestLimitRecovers(t *testing.T) {
	var p Pacer
	p.endWindow(time.Second)
	for _, want := range []int64{1, 2, 4, 8, 0, 0} {
		for range calmWindows {
			if got := p.ease.Load(); got != want {
				t.Fatalf("the limit is %d, want %d", got, want)
			}
			p.endWindow(0)
		}
	}
}
