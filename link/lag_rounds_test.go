package link

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"tidewater/broker/cluster"
)

func TestDescribesShareFreshMeasurements(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, w := NewService(), &worker{lagWaiters: make(chan chan lagRound)}
		s.workers["old"] = w
		var rounds atomic.Int64
		go lagRounds(t.Context(), w.lagWaiters, func(context.Context) (map[string]topicLag, error) {
			return map[string]topicLag{"t": {offsets: rounds.Add(1)}}, nil
		})
		var calls sync.WaitGroup
		for range 100 {
			calls.Go(func() {
				before := rounds.Load()
				if lags, err := s.freshLags(t.Context(), &cluster.Link{Name: "old"}); lags["t"].offsets <= before {
					t.Errorf("a call after round %d gets %v, %v", before, lags, err)
				}
			})
		}
		if calls.Wait(); rounds.Load() > 2 {
			t.Errorf("100 calls cause %d rounds", rounds.Load())
		}
	})
}
