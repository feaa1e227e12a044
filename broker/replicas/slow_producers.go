package replicas

import (
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/limit/rate"
	"tidewater/internal/record"
)

// Producers can be faster than the upload, and then freeing space does not help. So a disk that is
// nearly full limits the bytes per second that producers write to the partitions led there:
//
//	limit = (free space - the bound of a full disk) / spaceLasts
//
// The limit falls while the disk fills, until it meets the rate at which space is freed. A large
// disk that is nearly full but has space for long slows nobody in effect. The disk of a follower
// slows no producer in this way; see large_users.go.

const (
	// spaceLasts is how long the free space lasts at the limit.
	spaceLasts = 30 * time.Second
	// producerBytesMin is the lowest limit, in bytes per second. Producers go on until the disk is
	// full.
	producerBytesMin = 64 << 10
	// producerWaitMax bounds one wait. A client has five requests in flight, and the last one must
	// not run into its request timeout of 30 s.
	producerWaitMax = 5 * time.Second
)

// producerLimit returns the bytes per second that producers may write to a disk, 0 for no limit.
func producerLimit(free, total int64) int64 {
	s := diskSpace{total: total}
	if total <= 0 || free >= s.bound(nearlyShare, nearlyBytesMax) {
		return 0
	}
	return max((free-s.bound(fullShare, fullBytesMax))/int64(spaceLasts/time.Second), producerBytesMin)
}

// producerThrottle decides how long the producers of one disk wait. It reads no clock, and is safe
// for concurrent use.
type producerThrottle struct {
	limit   atomic.Int64 // bytes per second; 0 is no limit
	delayed atomic.Int64 // for how long producers had to wait, in nanoseconds

	mu     sync.Mutex
	bucket rate.Bucket
}

// delay counts produced bytes, and returns how long their producer waits.
func (b *producerThrottle) delay(now time.Time, bytes int) time.Duration {
	limit := b.limit.Load()
	if limit == 0 {
		return 0
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	// Unused time counts for a second, so producers below the limit never wait for a burst.
	before := b.bucket.Debt(now)
	wait := b.bucket.Take(now, float64(bytes), rate.Limit{PerSecond: float64(limit), Burst: time.Second, DebtMax: producerWaitMax})
	b.delayed.Add(int64(max(wait-before, 0))) // waits that overlap count once
	return wait
}

// ProduceDelay counts bytes that were produced to a partition. It returns how long the producer has
// to wait before its next request, which is 0 unless the partition's disk is nearly full.
func (ds *Dirs) ProduceDelay(user string, id record.PartitionID, bytes int) time.Duration {
	if !ds.braking.Load() {
		return 0
	}
	d := ds.of(id)
	// The retries of a refused user take no space, and must not slow the others.
	if d == nil || ds.largeUsers.Load().check(user, id) != nil {
		return 0
	}
	return d.producerThrottle.delay(time.Now(), bytes)
}
