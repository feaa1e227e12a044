package kafka

import (
	"sync"
	"sync/atomic"

	"tidewater/internal/limit/fair"
)

// helpersMax limits the goroutines that help all requests with partitions that wait for the bucket.
// Each can unpack some megabytes in a search by time.
const helpersMax = 32

// withHelpers calls do for the numbers from 0 to n, exclusive, and waits for the calls. The
// request's own goroutine makes some of them, so a request never waits for a helper. A call on a
// helper must not use r.
func (s *Server) withHelpers(r *request, n int, do func(i int, helper bool)) {
	if n == 0 {
		return
	}
	var places fair.Share
	s.helpers.Join(&places, r.from.counted.Load().client)
	defer places.Leave()
	var helpers sync.WaitGroup
	defer helpers.Wait()
	var taken atomic.Int64
	take := func() int { return int(taken.Add(1)) - 1 }
	help := func() {
		defer places.Add(-1)
		for i := take(); i < n; i = take() {
			// Leave the place to another client if this one has more than its part.
			if do(i, true); places.Over(helpersMax) {
				return
			}
		}
	}
	for i := take(); i < n; i = take() {
		for left := n - i - 1; left > 0 && !places.Over(helpersMax) && places.TryTake(1); left-- {
			helpers.Go(help)
		}
		do(i, false)
	}
}
