package memory

import (
	"sync"
	"sync/atomic"
	"time"
)

// measurementLasts is how long a roomMeter trusts a measurement. A process fills only a few
// megabytes in that time.
const measurementLasts = time.Millisecond

// HasRoom reports whether the process can allocate so many bytes at once. It is for work that is
// too large for a pool, and can be repeated later. It may wait for a collection of garbage. It is
// true without a Governor.
func (b *Budget) HasRoom(bytes int64) bool {
	release, ok := b.Claim(bytes)
	release()
	return ok
}

// CheckRoom returns ErrExhausted unless HasRoom is true.
func (b *Budget) CheckRoom(bytes int64) error {
	if !b.HasRoom(bytes) {
		return ErrExhausted
	}
	return nil
}

// Claim is HasRoom for work that allocates gradually. Other callers do not get the same room until
// release is called. Call it once when the allocations are done; it is never nil.
func (b *Budget) Claim(bytes int64) (release func(), ok bool) {
	if b == nil || b.room.Load() == nil {
		return func() {}, true
	}
	m := b.room.Load()
	if !m.claim(time.Now(), bytes) {
		b.refusals.Add(1)
		return func() {}, false
	}
	return func() { m.claimed.Add(-bytes) }, true
}

// ClaimTree is Claim for the tree that a library builds from a value with so many fields and items.
// Protobuf's takes hundreds of bytes for each, so a value of 130 kB can need 50 MB. Trees of usual
// values are never refused.
func (b *Budget) ClaimTree(parts int) (release func(), ok bool) {
	const partBytes, usualParts = 768, 10_000
	if parts <= usualParts {
		return func() {}, true
	}
	return b.Claim(int64(parts) * partBytes)
}

// Measure makes HasRoom and Claim go by these functions. collect returns garbage to the system. A
// Governor calls Measure.
func (b *Budget) Measure(residentBytes func() int64, collect func()) {
	b.room.Store(&roomMeter{total: max(b.total, CoveredMin), measure: residentBytes, collect: collect})
}

// roomMeter answers Budget.Claim. It goes by resident memory, because the runtime does not wait
// for a collection before it allocates.
type roomMeter struct {
	total   int64
	measure func() (residentBytes int64)
	collect func()
	claimed atomic.Int64 // grows only under mu

	mu                    sync.Mutex // held during a collection, so that callers share it
	resident              int64
	measuredAt, refusedAt time.Time
}

func (m *roomMeter) claim(now time.Time, bytes int64) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	fits := m.fits(now, bytes+m.claimed.Load())
	if fits {
		m.claimed.Add(bytes)
	}
	return fits
}

// fits needs mu.
func (m *roomMeter) fits(now time.Time, bytes int64) bool {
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
