package archive

import (
	"sync"
	"time"
)

// Limits are what an operator has set for the uploads of a broker.
type Limits struct {
	// Paused stops the upload of records, in segments and in tail objects.
	Paused bool
	// BytesPerSecond limits all uploads of records, apart from tailAllowance; 0 is no limit.
	BytesPerSecond int64
}

// tailAllowance is the bytes per second that tail objects may carry outside the limit, so that no
// limit stops them. Beyond that they count, and never get more in all than is left for segments.
// Otherwise tail objects could keep up while segments do not, and the disk would fill.
const tailAllowance = defaultTailBytes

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
	// The debts are what was uploaded beyond a rate until at: the limit, the tail objects' part of it,
	// and tailAllowance. They are in bytes, so that a new limit takes effect at once.
	debt, tailDebt, allowanceDebt float64
	at                            time.Time
	throttled                     time.Time // when the rate limit was last reached
}

// paused reports whether no records may be uploaded.
func (l *Limiter) paused() bool { return l != nil && l.Limits().Paused }

// admit reports whether the upload of a segment object may begin.
func (l *Limiter) admit() bool {
	segment, _ := l.admitted()
	return segment
}

// admitTail reports whether the next tail object may have batches.
func (l *Limiter) admitTail() bool {
	_, tail := l.admitted()
	return tail
}

// admitted pays the debts for the time that has passed, and reports which uploads may begin.
func (l *Limiter) admitted() (segment, tail bool) {
	if l == nil {
		return true, true
	}
	limits, now := l.Limits(), l.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	// Unused time counts for a second, which is the longest usual pause between two runs.
	pay := func(debt, rate float64) float64 { return max(debt-rate*max(now.Sub(l.at), 0).Seconds(), -rate) }
	if rate := float64(limits.BytesPerSecond); rate == 0 {
		l.debt, l.tailDebt, l.allowanceDebt = 0, 0, 0
	} else {
		tailRate := max(rate-tailAllowance, 0) / 2
		l.debt, l.tailDebt, l.allowanceDebt = pay(l.debt, rate), pay(l.tailDebt, tailRate), pay(l.allowanceDebt, tailAllowance)
	}
	l.at = now
	if segment, tail = l.debt <= 0, l.allowanceDebt <= 0 || l.tailDebt <= 0; !segment || !tail {
		l.throttled = now
	}
	return segment && !limits.Paused, tail && !limits.Paused
}

// throttleMemory is how long Throttling remembers that the limit was reached.
const throttleMemory = 5 * time.Second

// Throttling reports whether uploads have reached the rate limit in the last seconds.
func (l *Limiter) Throttling() bool {
	now := l.Now()
	l.mu.Lock()
	defer l.mu.Unlock()
	return now.Sub(l.throttled) < throttleMemory
}

// chargeTail counts the batches of a tail object, against tailAllowance as long as that lasts.
func (l *Limiter) chargeTail(bytes int) {
	if l == nil {
		return
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.allowanceDebt <= 0 {
		l.allowanceDebt += float64(bytes)
	} else {
		l.debt, l.tailDebt = l.debt+float64(bytes), l.tailDebt+float64(bytes)
	}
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
