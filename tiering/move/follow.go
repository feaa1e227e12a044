package move

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"tidewater/internal/objstore"
)

const (
	// lease is how long a look that finds no move is good, from its start. It is part of the protocol:
	// Run waits half as long again before it pauses.
	lease = 10 * time.Second
	// pollEvery is the time between two looks during a pause.
	pollEvery = 100 * time.Millisecond
	// hopsMax bounds the buckets that one look passes through.
	hopsMax = 16
)

// Bucket is a store and its URL, which has no keys.
type Bucket struct {
	URL   string
	Store objstore.Store
}

// Config says where a process looks for its clusters. The functions must be safe for concurrent
// use.
type Config struct {
	// Home is the configured bucket.
	Home Bucket
	// Open returns the store of a URL that a step names, or an error if the process must not use it.
	Open func(url string) (objstore.Store, error)
	// Now is this machine's clock. Sleep waits, and fails when its context ends.
	Now   func() time.Time
	Sleep func(context.Context, time.Duration) error
	// Lease replaces the protocol's lease in tests. All users of a bucket must have the same.
	Lease time.Duration
	Log   *slog.Logger
	Fault Fault
}

// Fault plants bugs, so that the simulation can show that it catches them. The zero value plants
// none.
type Fault struct {
	// SkipLastPass switches without the pass during the pause.
	SkipLastPass bool
	// PauseEarly pauses without waiting until all leases have ended.
	PauseEarly bool
	// TrustLateResult returns the result of a request without looking for a pause after it.
	TrustLateResult bool
}

// view is what one look found. It does not change.
type view struct {
	// Bucket decides, and step is its newest. If that is Incoming, the other bucket has Moved.
	Bucket
	step Step
	// era rises whenever the clusters have changed their bucket.
	era int
	// look is the number of the look, 0 before the first. It began at looked.
	look   uint64
	looked time.Time
	// since is when this process first saw the step.
	since time.Time
}

// follower finds the bucket that decides.
type follower struct {
	cfg   Config
	view  atomic.Pointer[view]
	looks atomic.Uint64 // counts the looks that have begun

	// turn holds a token during a look, and guards the rest.
	turn    chan struct{}
	failed  uint64 // the number of the last look that failed
	failure error
}

func newFollower(cfg Config) *follower {
	cfg.Lease = cmp.Or(cfg.Lease, lease)
	f := &follower{cfg: cfg, turn: make(chan struct{}, 1)}
	f.view.Store(&view{Bucket: cfg.Home})
	return f
}

// age returns how long ago the look of v began. The monotonic clock stops while a machine is
// suspended, and the wall clock can be set back, so the larger result counts.
func (f *follower) age(v *view) time.Duration {
	now := f.cfg.Now()
	return max(now.Sub(v.looked), now.Round(0).Sub(v.looked.Round(0)))
}

// within returns a view that is younger than age, or that of a new look.
func (f *follower) within(ctx context.Context, age time.Duration) (*view, error) {
	if v := f.view.Load(); v.look > 0 && f.age(v) < age {
		return v, nil
	}
	return f.look(ctx)
}

// look returns the result of a look that began after the call. Callers that wait share one.
func (f *follower) look(ctx context.Context) (*view, error) {
	before := f.looks.Load()
	select {
	case f.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, fmt.Errorf("%w: %w", objstore.ErrUnavailable, ctx.Err())
	}
	defer func() { <-f.turn }()
	old := f.view.Load()
	if old.look > before {
		return old, nil
	}
	if f.failed > before {
		return nil, f.failure
	}
	v := *old
	v.look, v.looked = f.looks.Add(1), f.cfg.Now()
	if err := f.resolve(ctx, &v); err != nil {
		if ctx.Err() == nil { // otherwise it says nothing about the bucket
			f.failed, f.failure = v.look, err
		}
		return nil, err
	}
	if v.step != old.step {
		v.since = f.cfg.Now()
	}
	f.view.Store(&v)
	f.logChange(old, &v)
	return &v, nil
}

// resolve reads new steps, and follows them to the bucket that decides.
func (f *follower) resolve(ctx context.Context, v *view) error {
	// from is the step that led to v's bucket. A known Incoming was reached through its Moved.
	var from Step
	if v.step.Action == Incoming {
		from = Step{Action: Moved, ID: v.step.ID, Origin: v.step.Origin}
	}
	for range hopsMax {
		step, left, err := newest(ctx, v.Store, v.step)
		switch {
		case err != nil && v.URL != f.cfg.Home.URL:
			return fmt.Errorf("read %s, where a bucket move leads from %s: %w", v.URL, f.cfg.Home.URL, err)
		case err != nil:
			return err
		case from.Origin != "" && step.Origin != from.Origin:
			return fmt.Errorf("%w: a bucket move leads from %s to %s, but that bucket has no record of the move; was it emptied?",
				objstore.ErrUnavailable, f.cfg.Home.URL, v.URL)
		}
		if v.step = step; left {
			v.era++
		}
		complete := from.Action == Moved && from.ID == step.ID
		if step.Action != Moved && (step.Action != Incoming || complete) {
			return nil
		}
		store, err := f.cfg.Open(step.Other)
		if err != nil {
			return fmt.Errorf("%w: %s: %w", objstore.ErrUnavailable, step.explain(v.URL), err)
		}
		from, v.Bucket, v.step, v.era = step, Bucket{step.Other, store}, Step{}, v.era+1
	}
	return fmt.Errorf("%w: bucket moves lead from %s through more than %d buckets: set bucket to the newest one",
		objstore.ErrUnavailable, f.cfg.Home.URL, hopsMax)
}

// explain says why the bucket at url, whose newest step is s, does not decide.
func (s Step) explain(url string) string {
	if s.Action == Moved {
		return fmt.Sprintf("the clusters of %s have moved to %s", url, s.Other)
	}
	return fmt.Sprintf("%s has only an unfinished copy of %s", url, s.Other)
}

func (f *follower) logChange(old, v *view) {
	switch log := f.cfg.Log; {
	case v.URL != old.URL && v.URL != f.cfg.Home.URL:
		log.Warn("a bucket move leads to another bucket than the configured one; using that bucket", "configured", f.cfg.Home.URL, "bucket", v.URL)
	case v.URL != old.URL:
		log.Info("a bucket move has led to the configured bucket", "bucket", v.URL)
	case v.step == old.step:
	case v.step.Action == Copy:
		log.Info("bucket move has begun", "to", v.step.Other)
	case v.step.Action == Pause:
		log.Info("bucket move pauses uploads and the catalog for its last pass", "to", v.step.Other)
	case old.step.moving():
		log.Info("bucket move ended without a switch", "bucket", v.URL)
	}
}

// unpaused returns v, or waits for the end of its pause.
func (f *follower) unpaused(ctx context.Context, v *view) (_ *view, err error) {
	for v.step.Action == Pause {
		// Brokers end a pause after pauseMax. If it lasts longer, none of them runs.
		if f.cfg.Now().Sub(v.since) > v.step.pauseMax()+f.cfg.Lease {
			if v, err = f.look(ctx); err != nil || v.step.Action != Pause {
				return v, err
			}
			return nil, fmt.Errorf("%w: a move to %s has paused the bucket and did not finish: run 'tidewater bucket move' again, or with --cancel",
				objstore.ErrUnavailable, v.step.Other)
		}
		if err := f.cfg.Sleep(ctx, pollEvery); err != nil {
			return nil, fmt.Errorf("%w: a move to %s pauses the bucket: %w", objstore.ErrUnavailable, v.step.Other, err)
		}
		if v, err = f.within(ctx, pollEvery); err != nil {
			return nil, err
		}
	}
	return v, nil
}

// arrive records in the new bucket that it decides, if that is not done yet.
func (f *follower) arrive(ctx context.Context, v *view) error {
	if v.step.Action != Incoming {
		return nil
	}
	if err := write(ctx, v.Store, v.step.then(Arrived)); err != nil && !errors.Is(err, errOvertaken) {
		return err
	}
	_, err := f.look(ctx)
	return err
}
