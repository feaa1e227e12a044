package report

import (
	"context"
	"sync"
	"time"
)

const (
	// timeReadsMax limits the reads for timestamps that run on a broker, for all consoles together.
	// Each holds one batch, and may be a request to the bucket.
	timeReadsMax = 2
	// timestampsCachedMax limits the timestamps that a broker remembers. It forgets all of them after
	// timestampsCachedFor, because a topic can be created again with other records.
	timestampsCachedMax = 4096
	timestampsCachedFor = time.Minute
)

// OnlyMarkers is the time of a position after which the log has only markers of transactions. Many
// consumers commit the offset after their last record, so such a lag never ends.
const OnlyMarkers = -2 // -1 is Kafka's value for a record without a timestamp

// timestampCache reads the timestamps of records within these limits. A group that does not advance
// costs one read a minute, however many people look at it.
type timestampCache struct {
	read  func(context.Context, Position) int64 // Config.Time
	reads chan struct{}

	mu    sync.Mutex
	known map[Position]int64
	since time.Time // when known was emptied
}

func newTimestampCache(read func(context.Context, Position) int64) *timestampCache {
	return &timestampCache{read: read, reads: make(chan struct{}, timeReadsMax), known: map[Position]int64{}}
}

// of returns the timestamp of a record in Unix milliseconds, 0 if it is unknown when ctx ends.
func (t *timestampCache) of(ctx context.Context, at Position) int64 {
	t.mu.Lock()
	if time.Since(t.since) >= timestampsCachedFor || len(t.known) >= timestampsCachedMax {
		clear(t.known)
		t.since = time.Now()
	}
	ms := t.known[at]
	t.mu.Unlock()
	if ms != 0 {
		return ms
	}
	select {
	case t.reads <- struct{}{}:
		defer func() { <-t.reads }()
	case <-ctx.Done():
		return 0
	}
	if ms = t.read(ctx, at); ms > 0 {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.known[at] = ms
	}
	return ms
}
