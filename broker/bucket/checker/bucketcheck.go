// Package checker runs 'tidewater bucket check' in the background, on the broker that leads the
// controller. It only reads: it compares the sizes of segments, and leaves orphans to the leaders'
// scrub. Its requests are evenly spaced, so a large bucket takes longer and costs no more per hour.
//
// Run is the only goroutine. Nothing survives a crash or a change of the leader: the next leader
// begins again.
package checker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
	"tidewater/tiering/archive"
	"tidewater/tiering/check"
)

const (
	// firstAfter is how long a broker leads before its first check, so that a rolling restart begins
	// none. every is the pause after a check, and againAfter that after a failure or a defect.
	firstAfter = 10 * time.Minute
	every      = 6 * time.Hour
	againAfter = time.Hour
	// leadingEvery is how often a waiting checker asks whether its broker leads.
	leadingEvery = 10 * time.Second
	// loggedMax bounds the findings of one check that are logged.
	loggedMax = 20
)

// Config is what a Checker needs of its broker.
type Config struct {
	Audit check.Config
	// RequestsPerHour limits the requests to the bucket; it is at least 1.
	RequestsPerHour int
	// Leading reports whether this broker is the one that checks.
	Leading func() bool
	// Sleep waits, and fails when its context ends.
	Sleep func(context.Context, time.Duration) error
	Now   func() time.Time
	Log   *slog.Logger
}

// Checker checks the bucket again and again. The zero value has no results.
type Checker struct {
	requests, failures atomic.Int64
	last               atomic.Pointer[result] // nil unless this broker leads and has completed a check
}

type result struct {
	check.Summary
	at time.Time
}

var errNotLeading = errors.New("another broker checks the bucket now")

// Run checks until the context ends.
func (c *Checker) Run(ctx context.Context, cfg Config) error {
	for pause := firstAfter; ctx.Err() == nil; {
		err := cfg.wait(ctx, pause)
		if err == nil {
			err = c.check(ctx, cfg)
		}
		switch last := c.last.Load(); {
		case ctx.Err() != nil:
		case errors.Is(err, errNotLeading):
			// An old result would keep an alert firing that the new leader has cleared.
			c.last.Store(nil)
			pause = firstAfter
		case err != nil:
			c.failures.Add(1)
			cfg.Log.Warn("background check of the bucket failed; retrying", "wait", againAfter, "error", err)
			pause = againAfter
		case last.Missing+last.Damaged > 0:
			pause = againAfter
		default:
			pause = every
		}
	}
	return nil
}

// wait waits for a time in which this broker leads.
func (cfg *Config) wait(ctx context.Context, d time.Duration) error {
	for ; d > 0; d -= leadingEvery {
		if err := cfg.Sleep(ctx, min(d, leadingEvery)); err != nil {
			return err
		}
		if !cfg.Leading() {
			return errNotLeading
		}
	}
	return nil
}

func (c *Checker) check(ctx context.Context, cfg Config) error {
	began, before, logged := cfg.Now(), c.requests.Load(), 0
	cfg.Audit.Store = pacedStore{Store: objstore.NewReadOnly(cfg.Audit.Store, 0), turn: func(ctx context.Context) error {
		err := cfg.wait(ctx, time.Hour/time.Duration(cfg.RequestsPerHour))
		if err == nil {
			c.requests.Add(1)
		}
		return err
	}}
	s, err := check.Check(ctx, cfg.Audit, check.CheckOptions{OrphanGrace: archive.OrphanGrace, SkipRetiredTails: true, Found: func(f check.Finding) error {
		if f.Problem != check.Orphaned && logged < loggedMax {
			logged++
			cfg.Log.Error("background check found a defect in the bucket", "problem", f.Problem, "object", f.Key, "partition", f.Partition, "detail", f.Detail)
		}
		return nil
	}})
	if err != nil {
		return err
	}
	c.last.Store(&result{s, cfg.Now()})
	cfg.Log.Info("checked the bucket", "partitions", s.Partitions, "objects", s.Objects, "missing", s.Missing, "damaged", s.Damaged, "orphaned", s.Orphaned,
		"requests", c.requests.Load()-before, "took", cfg.Now().Sub(began).Round(time.Second))
	return nil
}

// Problems reports the defects that the last check found.
func (c *Checker) Problems() []problem.Problem {
	last := c.last.Load()
	if last == nil || last.Missing+last.Damaged == 0 {
		return nil
	}
	return []problem.Problem{{
		Cause: fmt.Sprintf("the check of the bucket at %s found %d missing and %d damaged objects",
			last.at.UTC().Format(time.RFC3339), last.Missing, last.Damaged),
		Remedy: "run 'tidewater bucket check' to list them, and see docs/operations/bucket.md; the broker checks again after an hour",
	}}
}

// Metrics returns this package's metrics.
func (c *Checker) Metrics() metrics.Collector {
	ofLast := func(read func(*result) []metrics.Sample) func() []metrics.Sample {
		return func() []metrics.Sample {
			if last := c.last.Load(); last != nil {
				return read(last)
			}
			return nil
		}
	}
	return metrics.Collector{
		metrics.Counter("bucket_check_requests_total", "Requests of the background check of the bucket.", func() float64 { return float64(c.requests.Load()) }),
		metrics.Counter("bucket_check_failures_total", "Background checks of the bucket that ended with an error before they were complete.",
			func() float64 { return float64(c.failures.Load()) }),
		metrics.Gauges("bucket_check_findings",
			"Missing, damaged and orphaned objects that the last background check found. Only on the controller's leader.", []string{"problem"},
			ofLast(func(r *result) []metrics.Sample {
				return []metrics.Sample{
					metrics.Of(float64(r.Missing), string(check.Missing)), metrics.Of(float64(r.Damaged), string(check.Damaged)),
					metrics.Of(float64(r.Orphaned), string(check.Orphaned)),
				}
			})),
		metrics.Gauges("bucket_check_completed_timestamp_seconds",
			"When the last background check of the bucket ended, in Unix seconds. Only on the controller's leader.", nil,
			ofLast(func(r *result) []metrics.Sample { return []metrics.Sample{metrics.Of(float64(r.at.Unix()))} })),
	}
}

// pacedStore is a store whose reads wait for their turn.
type pacedStore struct {
	objstore.Store
	turn func(context.Context) error
}

// Get implements objstore.Store.
func (s pacedStore) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	if err := s.turn(ctx); err != nil {
		return nil, err
	}
	return s.Store.Get(ctx, key, offset, length)
}

// Head implements objstore.Store.
func (s pacedStore) Head(ctx context.Context, key string) (objstore.Info, error) {
	if err := s.turn(ctx); err != nil {
		return objstore.Info{}, err
	}
	return s.Store.Head(ctx, key)
}

// List implements objstore.Store.
func (s pacedStore) List(ctx context.Context, prefix, after string, max int) (objstore.Page, error) {
	if err := s.turn(ctx); err != nil {
		return objstore.Page{}, err
	}
	return s.Store.List(ctx, prefix, after, max)
}

// Now implements objstore.Store.
func (s pacedStore) Now(ctx context.Context) (time.Time, error) {
	if err := s.turn(ctx); err != nil {
		return time.Time{}, err
	}
	return s.Store.Now(ctx)
}
