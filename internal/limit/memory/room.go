package memory

import (
	"sync"
	"time"
)

// measurementLasts is how long a roomMeter trusts a measurement. A process fills only a few
// megabytes in that time.
const measurementLasts = time.Millisecond

// HasRoom reports whether the process can allocate so many bytes at once. It is for work that is
// too large for a pool, and can be repeated later. It may wait for a collection of garbage. It is
// true without a Governor.
func (b *Budget) HasRoom(bytes int64) bool {
	if b == nil {
		return true
	}
	m := b.room.Load()
	return m == nil || m.fits(time.Now(), bytes)
}

// roomMeter answers Budget.HasRoom. It goes by resident memory, because the runtime does not wait
// for a collection before it allocates.
type roomMeter struct {
	total   int64
	measure func() (residentBytes int64)
	collect func()

	mu                    sync.Mutex // held during a collection, so that callers share it
	resident              int64
	measuredAt, refusedAt time.Time
}

func (m *roomMeter) fits(now time.Time, bytes int64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if now.Sub(m.measuredAt) >= measurementLasts {
		m.resident, m.measuredAt = m.measure(), now
	}
	if 100*(m.resident+bytes) < overloadPercent*m.total {
		return true
	}
	// Many tables can retry in a row, and each would force a collection.
	if now.Sub(m.refusedAt) < collectEvery {
		return false
	}
	m.collect()
	// The limit is lower after a collection. Otherwise a little garbage would cause the next one.
	if m.resident = m.measure(); m.resident+bytes <= m.total-m.total/slackShare {
		return true
	}
	m.refusedAt = time.Now()
	return false
}
