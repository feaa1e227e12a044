package bucket

import (
	"sync/atomic"
	"time"
)

// silenceMax is how long the bucket may give no answer before it counts as away.
const silenceMax = 3 * time.Second

// silence measures for how long a repeated request has had no answer. A request that hangs counts
// like one that fails. It is safe for concurrent use.
type silence struct{ since atomic.Pointer[time.Time] }

// measure sends the request once.
func (s *silence) measure(now time.Time, request func() error) error {
	s.since.CompareAndSwap(nil, &now)
	err := request()
	if !unreachable(err) {
		s.since.Store(nil)
	}
	return err
}

// Away implements replicas.Bucket. Only the look for a newer incarnation counts. If the store
// answers that and fails for a segment, it may have lost that object, and the local copy must stay.
func (b *Bucket) Away(now time.Time) bool {
	since := b.rootSilence.since.Load()
	return since != nil && now.Sub(*since) >= silenceMax
}
