package link

import (
	"context"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/guard"
	"tidewater/internal/loop"
	"tidewater/link/source"
)

// Describe needs only the right to look, so it must not let a client load the source. All calls
// about a link share one client of the source, and one measurement at a time, with this pause.
const lagRoundPause = 250 * time.Millisecond

// lagRound is the result of one measurement.
type lagRound struct {
	lags        map[string]topicLag
	err         error
	interrupted bool // the worker has ended
}

// freshLags returns a measurement that begins after the call.
func (s *Service) freshLags(ctx context.Context, l *cluster.Link) (map[string]topicLag, error) {
	for result := make(chan lagRound, 1); ctx.Err() == nil; {
		select {
		case s.worker(l.Name).lagWaiters <- result:
			select {
			case r := <-result:
				if !r.interrupted {
					return r.lags, r.err
				}
			case <-ctx.Done():
			}
		case <-time.After(callAgain): // the link may have got a new worker
		}
	}
	return nil, ctx.Err()
}

// serveLags answers freshLags until ctx ends.
func (s *Service) serveLags(ctx context.Context, w *worker) {
	var from *source.Client
	lagRounds(ctx, w.lagWaiters, func(ctx context.Context) (_ map[string]topicLag, err error) {
		if from == nil {
			if from, err = source.Open(s.sourceConfig(w.link)); err != nil {
				return nil, err
			}
		}
		if err := checkCluster(ctx, w.link, from); err != nil {
			return nil, err
		}
		return w.lag.measure(ctx, w.link, from)
	})
	if from != nil {
		from.Close()
	}
}

// lagRounds measures once for all that wait, until ctx ends.
func lagRounds(ctx context.Context, waiters <-chan chan lagRound, measure func(context.Context) (map[string]topicLag, error)) {
	for {
		var all []chan lagRound
		select {
		case first := <-waiters:
			all = append(all, first)
		case <-ctx.Done():
			return
		}
		for more := true; more; {
			select {
			case next := <-waiters:
				all = append(all, next)
			default:
				more = false
			}
		}
		var r lagRound
		limited, cancel := context.WithTimeout(ctx, describePatience)
		r.err = guard.Call(func() (err error) { r.lags, err = measure(limited); return err })
		cancel()
		r.interrupted = ctx.Err() != nil
		for _, result := range all {
			result <- r
		}
		_ = loop.Sleep(ctx, lagRoundPause) // the loop checks ctx
	}
}
