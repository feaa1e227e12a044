package kafka

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// throttledMax limits the consumers that a server remembers, and ThrottledIDBytesMax their client
	// ids. Longer ids are cut.
	throttledMax        = 256
	ThrottledIDBytesMax = 255
	// throttledFor is how long a consumer counts as throttled after its wait has ended.
	throttledFor = 30 * time.Second
)

// Consumer names a client as the descriptions of groups do.
type Consumer struct{ ClientID, Host string }

// throttledConsumers remembers whose Fetch requests a quota has delayed, so that the console can
// name that as the reason for a lag. The zero value is ready.
type throttledConsumers struct {
	mu    sync.Mutex // a leaf
	until map[Consumer]time.Time
}

// add notes that a consumer has to wait until a time. At the limit, it replaces the consumer whose
// wait ends first.
func (t *throttledConsumers) add(c Consumer, until time.Time) {
	c.ClientID = strings.Clone(c.ClientID[:min(len(c.ClientID), ThrottledIDBytesMax)])
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.until == nil {
		t.until = map[Consumer]time.Time{}
	}
	if _, known := t.until[c]; !known && len(t.until) >= throttledMax {
		delete(t.until, slices.MinFunc(slices.Collect(maps.Keys(t.until)), func(a, b Consumer) int { return t.until[a].Compare(t.until[b]) }))
	}
	t.until[c] = until
}

// ThrottledConsumers returns up to 256 consumers that have waited for a quota in the 30 seconds
// before now, in no order.
func (s *Server) ThrottledConsumers(now time.Time) []Consumer {
	t := &s.throttled
	t.mu.Lock()
	defer t.mu.Unlock()
	maps.DeleteFunc(t.until, func(_ Consumer, until time.Time) bool { return now.Sub(until) > throttledFor })
	return slices.Collect(maps.Keys(t.until))
}
