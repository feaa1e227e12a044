package fetcher

import (
	"sync"
	"time"

	"tidewater/internal/limit/rate"
)

// limiter is this broker's part of a link's rate. The zero value is no limit.
type limiter struct {
	mu        sync.Mutex
	perSecond float64
	bucket    rate.Bucket
}

func (l *limiter) set(bytesPerSecond float64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.perSecond = bytesPerSecond
}

// fit lowers the size of a Fetch to what the rate allows in a second.
func (l *limiter) fit(bytes int) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.perSecond <= 0 {
		return bytes
	}
	return int(min(float64(bytes), l.perSecond+1))
}

// take counts fetched bytes, and returns the pause before the next Fetch.
func (l *limiter) take(now time.Time, bytes int) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.perSecond <= 0 {
		return 0
	}
	return l.bucket.Take(now, float64(bytes), rate.Limit{PerSecond: l.perSecond, Burst: time.Second})
}
