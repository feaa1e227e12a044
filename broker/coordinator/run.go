package coordinator

import (
	"context"
	"maps"
	"slices"
	"time"
)

// Run calls Step when something is due, until ctx ends.
func (c *Runtime[C]) Run(ctx context.Context) error {
	for {
		next := c.Step(ctx, c.cfg.Now())
		t := time.NewTimer(max(0, next.Sub(c.cfg.Now())))
		select {
		case <-ctx.Done():
			t.Stop()
			return nil
		case <-c.wake:
			t.Stop()
		case <-t.C:
		}
	}
}

// Woken has a value when Step must run earlier than it returned.
func (c *Runtime[C]) Woken() <-chan struct{} { return c.wake }

// Step does the work that is due at now. It loads one piece of each partition that is not loaded
// yet (see loadOther), steps the other cores, and carries out their effects. It returns the latest
// time for the next call; Woken may ask for an earlier one.
func (c *Runtime[C]) Step(ctx context.Context, now time.Time) (next time.Time) {
	next = now.Add(c.cfg.StepEvery)
	c.mu.Lock()
	c.sleeping = next // a request during this step that sets an earlier time wakes Run, which then steps once more
	c.mu.Unlock()
	start, began, caughtUp := now, c.cfg.Now(), time.Duration(0)
	for _, s := range c.led() {
		if at := c.stepShard(ctx, s, now); !at.IsZero() && at.Before(next) {
			next = at
		}
		if spent := c.cfg.Now().Sub(began); spent-caughtUp >= catchUpEvery {
			now = start.Add(spent) // also for the rest of the round: a core's time must not go back
			c.catchUp(now)
			caughtUp = c.cfg.Now().Sub(began)
		}
	}
	c.settle()
	c.mu.Lock()
	c.sleeping = next
	c.mu.Unlock()
	return next
}

// catchUpEvery is how often a slow Step interrupts its round for catchUp.
const catchUpEvery = 2 * time.Second

// catchUp steps all serving cores with one lock of the mutex. Step locks it several times for each
// partition. Behind slow requests, a round can take a minute, which is too long for a rebalance.
func (c *Runtime[C]) catchUp(now time.Time) {
	c.Each(func(core C) {
		if !core.Loading() && !core.Dropped() {
			core.Step(now)
			c.signal() // the round may have passed this core, and would miss its next work
		}
	})
}

// Wait returns the answer that submit gets, or the error of ctx if ctx ends first.
func Wait[R any](ctx context.Context, submit func(done func(R))) (r R, err error) {
	answered := make(chan R, 1)
	submit(func(r R) { answered <- r })
	select {
	case r = <-answered:
		return r, nil
	case <-ctx.Done():
		return r, ctx.Err()
	}
}

func (c *Runtime[C]) led() []*Shard[C] {
	c.mu.Lock()
	defer c.mu.Unlock()
	out := make([]*Shard[C], 0, len(c.shards))
	for _, p := range slices.Sorted(maps.Keys(c.shards)) {
		out = append(out, c.shards[p])
	}
	return out
}

// stepShard steps a partition, and returns when to step it again, or zero for never.
func (c *Runtime[C]) stepShard(ctx context.Context, s *Shard[C], now time.Time) time.Time {
	c.mu.Lock()
	dropped, loading := s.core.Dropped(), s.core.Loading()
	reads := s.reads
	s.reads = nil
	c.mu.Unlock()
	switch {
	case dropped: // Shell.end replaces it when its last write has a result
		return time.Time{}
	case loading && c.loadOther(ctx, s, now):
		return now
	case loading && !c.loadSome(ctx, s, now):
		if due := s.load.Due(); due.After(now) {
			return due // the log could not be read; pause
		}
		return now // one piece in each step, so that a long log does not delay the other partitions
	}
	for _, e := range reads {
		e.Read(ctx, s.log, func(tell func(now time.Time)) { c.end(s, 0, tell) })
	}
	// Compactor uses the log, so it locks the mutex by itself, for the core only.
	s.compactor.Step(now, s.log, s.epoch, c.cfg.LogRecords, &c.mu, s.core)
	c.mu.Lock()
	defer c.mu.Unlock()
	s.core.Step(now)
	c.collect(s)
	if next := s.core.Next(); !next.IsZero() && next.Before(s.compactor.Due()) {
		return next
	}
	return s.compactor.Due()
}

// loadingBytesMax is how much all unfinished loads may read before only one of them continues. Each
// reads shortLogBytes in any case, so that the groups of a short log do not wait.
const loadingBytesMax, shortLogBytes = 16 << 20, 256 << 10

// loadOther reads a piece of the longest unfinished load instead of s, if s has to wait for it. A
// load passes through earlier states of its partition, and each of these may have filled the pools
// of the whole broker. So long logs load one after the other. An unreadable log delays no other.
func (c *Runtime[C]) loadOther(ctx context.Context, s *Shard[C], now time.Time) (waits bool) {
	sum, longest := int64(0), s
	for _, other := range c.led() {
		if other.load.stalled {
			continue
		}
		if sum += other.load.bytes; other.load.bytes > longest.load.bytes {
			longest = other
		}
	}
	if sum < loadingBytesMax || longest == s || s.load.bytes < shortLogBytes {
		return false
	}
	c.loadSome(ctx, longest, now)
	return true
}

// loadSome reads one piece of a partition, and reports whether it was the last one. A record that
// cannot be decoded stops the load: without it, a key would start from an older state, and could
// repeat a decision or reverse it.
func (c *Runtime[C]) loadSome(ctx context.Context, s *Shard[C], now time.Time) (done bool) {
	done, err := s.load.Step(ctx, now, s.log, c.cfg.LoadBytes, s.core.State())
	if err != nil {
		c.cfg.Log.Warn(c.cfg.What+" are not loaded yet", "partition", s.partition, "offset", s.load.Next(), "error", err)
	}
	if !done && !s.load.stalled {
		s.urgency.Next()
	}
	if done {
		s.compactor.grown.Add(s.load.bytes)
		s.load = Replay{} // for loadOther, and to free the last batch
		c.mu.Lock()
		defer c.mu.Unlock()
		s.core.Loaded(now)
	}
	return done
}
