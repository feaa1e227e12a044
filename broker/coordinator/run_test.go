package coordinator

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// steppedCore records the times of its steps.
type steppedCore struct {
	Core
	steps []time.Time
}

func (c *steppedCore) Step(now time.Time) { c.steps = append(c.steps, now) }
func (*steppedCore) Loading() bool        { return false }
func (*steppedCore) Dropped() bool        { return false }
func (*steppedCore) Resign()              {}
func (*steppedCore) Next() time.Time      { return time.Time{} }
func (*steppedCore) Take() []Effect       { return nil }

// slowLog makes the step of its partition take a second.
type slowLog struct {
	Log
	now *time.Time
}

func (l slowLog) Offsets() (logio.Offsets, error) {
	*l.now = l.now.Add(time.Second)
	return logio.Offsets{}, logio.ErrNotLeader
}

func TestSlowRoundKeepsAllCoresOnTime(t *testing.T) {
	now := time.UnixMilli(0)
	c := New(Config[*steppedCore]{Now: func() time.Time { return now }, New: func(int32, record.LeaderEpoch) *steppedCore { return &steppedCore{} }})
	for p := range int32(50) {
		c.Lead(p, 0, slowLog{now: &now})
	}
	c.Step(t.Context(), now)
	c.Each(func(core *steppedCore) {
		if !slices.IsSortedFunc(core.steps, time.Time.Compare) || now.Sub(core.steps[len(core.steps)-1]) > catchUpEvery {
			t.Errorf("the round ended at %v, and a core had steps at %v", now, core.steps)
		}
	})
}

// writingCore has the effects that a test gives it.
type writingCore struct {
	steppedCore
	effects []Effect
}

func (c *writingCore) Take() (taken []Effect) {
	taken, c.effects = c.effects, nil
	return taken
}

// During each write, another request queues the next one.
func TestEndlessWritesKeepNoCaller(t *testing.T) {
	const all = 100
	now, written := time.UnixMilli(0), 0
	c := New(Config[*writingCore]{Now: func() time.Time { return now }, New: func(int32, record.LeaderEpoch) *writingCore { return &writingCore{} }})
	c.Lead(0, 0, slowLog{now: &now})
	<-c.Woken()
	var request func(*writingCore)
	request = func(k *writingCore) {
		k.effects = append(k.effects, Effect{Write: func(Log, record.LeaderEpoch, CompletionFunc) {
			now = now.Add(passingMax)
			if written++; written < all {
				c.WithPartition(0, request)
			}
		}})
	}
	c.WithPartition(0, request)
	steps := 0
	for ; len(c.Woken()) > 0; steps++ {
		<-c.Woken()
		c.Step(t.Context(), now)
	}
	if written != all || steps < all/4 {
		t.Errorf("%d of %d writes in %d steps", written, all, steps)
	}
}

// loadingCore drops all records.
type loadingCore struct {
	steppedCore
	loaded bool
}

func (*loadingCore) State() State       { return ignoredState{} }
func (*loadingCore) Live() int          { return 1 << 20 }
func (*loadingCore) LiveBytes() int64   { return 1 << 40 }
func (c *loadingCore) Loading() bool    { return !c.loaded }
func (c *loadingCore) Loaded(time.Time) { c.loaded = true }

type ignoredState struct{ State }

func (ignoredState) Take(*record.Reader, record.Batch) error { return nil }

func (ignoredState) Finish() error { return nil }

// longLog has four batches of half of loadingBytesMax. It fails from the offset readable on.
type longLog struct {
	Log
	readable record.Offset
}

func (longLog) Offsets() (logio.Offsets, error) { return logio.Offsets{HighWatermark: 4}, nil }

func (l longLog) Read(_ context.Context, r logio.ReadRequest) (res logio.ReadResult, _ error) {
	if r.Offset >= l.readable {
		return res, logio.ErrStorage
	}
	var b record.Builder
	b.Add(0, nil, make([]byte, loadingBytesMax/2))
	batch, err := b.Build(r.Offset)
	res.Batches = append(res.Batches, batch)
	return res, err
}

// The log of partition 0 fails when it is furthest ahead.
func TestLongLogsLoadOneAfterTheOther(t *testing.T) {
	now := time.UnixMilli(0)
	c := New(Config[*loadingCore]{Now: func() time.Time { return now }, Log: slog.New(slog.DiscardHandler),
		New: func(int32, record.LeaderEpoch) *loadingCore { return &loadingCore{} }})
	for p, readable := range []record.Offset{3, 4, 4} {
		c.Lead(int32(p), 0, longLog{readable: readable})
	}
	for range 12 {
		if c.Step(t.Context(), now); c.shards[1].load.Next() > 1 && c.shards[2].load.Next() > 1 {
			t.Fatal("two long logs load at once")
		}
	}
	if c.Loaded(0) || !c.Loaded(1) || !c.Loaded(2) {
		t.Errorf("loaded: %v, %v, %v", c.Loaded(0), c.Loaded(1), c.Loaded(2))
	}
}
