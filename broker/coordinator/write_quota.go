package coordinator

import (
	"maps"
	"sync"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/rate"
)

const (
	// spaceLasts is how long the free disk space lasts at a client's highest rate. An open transaction
	// can keep a log from being shortened for 15 minutes.
	spaceLasts = 20 * time.Minute
	// writeRateMin, in bytes per second, lets groups and transactions go on while a disk is full.
	writeRateMin = 256 << 10
	writeBurst   = time.Minute
	// lastRateMin replaces writeRateMin in the last space, which that rate could fill in minutes.
	lastRateMin = 4 << 10
	// batchBytes is about what a batch takes in addition to its keys and values.
	batchBytes = 80
)

// WriteQuota limits how fast each client adds to the logs of a broker's coordinators. A small
// request can write a large record, and these logs stay on the disk until they are shortened. The
// rate falls with the free space. A client is a user, or an address without a user.
//
// It is safe for concurrent use. A nil WriteQuota has no limit.
type WriteQuota struct {
	freeBytes func() int64
	lastSpace func() (bytes int64, limited bool)

	mu       sync.Mutex
	buckets  map[fair.Owner]rate.Bucket
	blockers map[fair.Owner]blocker
	refusals map[fair.Owner]refusal
	refused  int64
	swept    time.Time
}

// NewWriteQuota returns the quota for a disk, or nil if freeBytes is nil. freeBytes must not block.
func NewWriteQuota(freeBytes func() int64) *WriteQuota {
	if freeBytes == nil {
		return nil
	}
	return &WriteQuota{freeBytes: freeBytes, buckets: map[fair.Owner]rate.Bucket{}, blockers: map[fair.Owner]blocker{}, refusals: map[fair.Owner]refusal{}}
}

// WithLastSpace makes users leave each other the space before a disk is full. left returns that
// space, and whether it is limited now; it must not block. Call it before any other method.
func (q *WriteQuota) WithLastSpace(left func() (bytes int64, limited bool)) *WriteQuota {
	if q != nil {
		q.lastSpace = left
	}
	return q
}

// Exceeded reports whether the client has to wait before it writes more. If so, the caller must
// refuse the request, which counts for Refused and Problems.
func (q *WriteQuota) Exceeded(now time.Time, c fair.Client) bool {
	if q == nil {
		return false
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	b := q.blockers[c.Owner()]
	blocks := now.Before(b.until) && b.records.Debt(now) > 0
	exceeded := blocks || q.buckets[c.Owner()].Debt(now) > 0
	if exceeded {
		q.noteRefusal(now, c.Owner(), blocks)
	}
	return exceeded
}

// Charge counts a batch whose keys and values have this size. The caller calls refund if the write
// fails, so that the retries during an outage cost nothing.
func (q *WriteQuota) Charge(now time.Time, c fair.Client, bytes int) (refund func()) {
	if q == nil {
		return func() {}
	}
	return q.charge(now, c, bytes, max(float64(q.freeBytes())/spaceLasts.Seconds(), writeRateMin))
}

// Growth keeps a log from growing fast while it cannot be shortened. Open transactions can make a
// renewal last 30 minutes. At the rate of a large disk, the log would then take minutes to load.
//
// It has the bytes that each client has written during the renewal. It is nil between renewals.
type Growth map[fair.Owner]int

// GrowthMax is how many bytes a client may write at its full rate during one renewal of a log.
const GrowthMax = 16 << 20

// Charge is WriteQuota.Charge for a batch with this many records. Above GrowthMax, the client gets
// the lowest rate. The records count if the client is a blocker (WriteQuota.Blocks).
func (g Growth) Charge(q *WriteQuota, now time.Time, c fair.Client, records, bytes int) (refund func()) {
	if q == nil {
		return func() {}
	}
	if g != nil {
		g[c.Owner()] += bytes
	}
	var refundBytes func()
	if g[c.Owner()] > GrowthMax {
		refundBytes = q.charge(now, c, bytes, writeRateMin)
	} else {
		refundBytes = q.Charge(now, c, bytes)
	}
	cost := q.chargeBlocker(now, c.Owner(), records+bytes/blockerRecordBytes)
	return func() {
		refundBytes()
		q.chargeBlocker(now, c.Owner(), -cost)
	}
}

// blocker is a client whose transactions keep a log from being shortened. It could do that to all
// logs, and fill one after the other. So its records in all logs have a limit.
type blocker struct {
	until   time.Time
	records rate.Bucket
}

// blockerLimit allows 500,000 records at once, and 900,000 more in the longest renewal. Each takes
// up to 5 µs to load.
var blockerLimit = rate.Limit{PerSecond: 500, Burst: 1000 * time.Second}

const (
	// blockerRecordBytes is how many bytes take as long to load as one record.
	blockerRecordBytes = 4 << 10
	// blocksFor is how long a client stays a blocker after a call of Blocks.
	blocksFor = 10 * time.Second
)

// Blocks makes a client a blocker for the time blocksFor.
func (q *WriteQuota) Blocks(now time.Time, who fair.Owner) {
	if q == nil {
		return
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	q.blockers[who] = blocker{now.Add(blocksFor), q.blockers[who].records}
}

// chargeBlocker counts records if the client is a blocker, and returns how many have counted.
func (q *WriteQuota) chargeBlocker(now time.Time, who fair.Owner, records int) int {
	q.mu.Lock()
	defer q.mu.Unlock()
	b := q.blockers[who]
	if !now.Before(b.until) {
		return 0
	}
	b.records.Take(now, float64(records), blockerLimit)
	q.blockers[who] = b
	return records
}

func (q *WriteQuota) charge(now time.Time, c fair.Client, bytes int, perSecond float64) (refund func()) {
	if q.lastSpace != nil && c.User != "" {
		if left, limited := q.lastSpace(); limited {
			perSecond = min(perSecond, max(float64(left)/spaceLasts.Seconds(), lastRateMin))
		}
	}
	limit := rate.Limit{PerSecond: perSecond, Burst: writeBurst}
	q.take(now, c, batchBytes+bytes, limit)
	return func() { q.take(now, c, -batchBytes-bytes, limit) }
}

func (q *WriteQuota) take(now time.Time, c fair.Client, bytes int, limit rate.Limit) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if since := now.Add(-writeBurst); since.After(q.swept) { // a full bucket is the same as none
		q.swept = now
		maps.DeleteFunc(q.buckets, func(_ fair.Owner, b rate.Bucket) bool { return b.Debt(since) == 0 })
		maps.DeleteFunc(q.blockers, func(_ fair.Owner, b blocker) bool { return b.until.Before(since.Add(-blockerLimit.Burst)) })
		maps.DeleteFunc(q.refusals, func(_ fair.Owner, r refusal) bool { return r.ended(now) })
	}
	key := c.Owner()
	b := q.buckets[key]
	b.Take(now, float64(bytes), limit)
	q.buckets[key] = b
}
