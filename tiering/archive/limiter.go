package archive

import (
	"sync"
	"time"
)

// Limits are what an operator has set for the uploads of a broker.
type Limits struct {
	// Paused stops the upload of records, in segments and in tail objects.
	Paused bool
	// BytesPerSecond limits the upload of segments; 0 is no limit. Tail objects do not count: they
	// are bounded by their size, and a restore needs them on time.
	BytesPerSecond int64
}

// Limiter applies Limits to all partitions of a broker. It is safe for concurrent use, and a nil
// Limiter allows everything.
//
// It never blocks, since a waiting upload would keep other partitions from reading their manifests.
// An object is sent at full speed, and the next one begins when the limit has paid for it.
type Limiter struct {
	// Limits returns the limits that hold now.
	Limits func() Limits
	Now    func() time.Time

	mu sync.Mutex
	// debt is what was uploaded beyond the limit until at. It is in bytes, so that a new limit
	// takes effect at once.
	debt float64
	at   time.Time
}

// paused reports whether no records may be uploaded.
func (l *Limiter) paused() bool { return l != nil && l.Limits().Paused }

// admit reports whether the upload of a segment object may begin.
func (l *Limiter) admit() bool {
	if l == nil {
		return true
	}
	limits, now := l.Limits(), l.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	if rate := float64(limits.BytesPerSecond); rate == 0 {
		l.debt = 0
	} else {
		// Unused time counts for a second, which is longer than the pause between two runs.
		l.debt = max(l.debt-rate*max(now.Sub(l.at), 0).Seconds(), -rate)
	}
	l.at = now
	return !limits.Paused && l.debt <= 0
}

// charge counts the bytes of an upload, whether or not it succeeds.
func (l *Limiter) charge(bytes int64) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.debt += float64(bytes)
}
