package partition

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// A partition keeps each aborted transaction and each segment in memory until retention removes it.
// It must forget neither, so the limits of the broker only stop their growth:
//
//   - A user who has caused many of the aborted transactions cannot begin transactions.
//   - A partition with many segments seals them less often.
const (
	// abortMemoryBytes is about the memory for an aborted transaction, in the live and the stable
	// state. segmentMemoryBytes is that for a sealed segment.
	abortMemoryBytes, segmentMemoryBytes = 64, 400
	// A user with at most one part in modestAbortShare of the limit is never refused.
	modestAbortShare = 64
	// At the limit, a partition with more than segmentsFew seals by age only after crowdedSealAge.
	segmentsFew, crowdedSealAge = 16, time.Hour
	// While Raft is congested, a segment is sealed by age only after congestedSealAge.
	congestedSealAge = time.Minute
	// Each seal writes a producer snapshot, also if the segment has only one marker. Seals by age write
	// about snapshotBytesPerSecond at most, beyond the first snapshotFreeBytes of each snapshot.
	snapshotFreeBytes, snapshotBytesPerSecond = 16 << 10, 4 << 10
)

var errAbortMemory = fmt.Errorf("%w: shorten the retention of their topics, delete these topics, or raise the broker's setting memory",
	logio.ErrTooManyAborts)

// abortsMax keeps a RaftSnapshot within a frame between brokers (40 MiB), next to the most
// producers. A replica could never catch up with a larger one.
const abortsMax = 900_000

var errAbortsMax = fmt.Errorf("%w: a partition keeps at most %d; shorten its retention, or copy a compacted topic to a new one",
	logio.ErrTooManyAborts, abortsMax)

// retainedTotals counts the aborted transactions and the segments of all partitions.
type retainedTotals struct {
	abortsMax, segmentsMax int64 // 0 for no limit
	aborts, segments       atomic.Int64

	mu       sync.Mutex // a leaf
	abortsBy map[fair.Client]int64
}

// LimitRetained sets the limits for aborted transactions and for segments, in bytes. Call it before
// the first partition opens.
func (b *Budget) LimitRetained(abortBytes, segmentBytes int64) {
	b.retained.abortsMax, b.retained.segmentsMax = abortBytes/abortMemoryBytes, segmentBytes/segmentMemoryBytes
}

// AbortBytes returns the memory for the aborted transactions of all partitions.
func (b *Budget) AbortBytes() int64 { return b.retained.aborts.Load() * abortMemoryBytes }

// SegmentListBytes returns the memory for the lists of segments of all partitions.
func (b *Budget) SegmentListBytes() int64 { return b.retained.segments.Load() * segmentMemoryBytes }

func (t *retainedTotals) refuses(user fair.Client) bool {
	if t.abortsMax == 0 || t.aborts.Load() < t.abortsMax {
		return false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.abortsBy[user] > t.abortsMax/modestAbortShare
}

// retainedCharge is a partition's part of retainedTotals. The log names no users, so an aborted
// transaction counts for its user only on the broker that has admitted it, and until a restart.
type retainedCharge struct {
	aborts, segments int64
	abortsBy         map[fair.Client]int64
	users            map[int64]fair.Client // of recent transactions, by producer id
	next             record.Offset         // the markers below it are counted
}

func (c *retainedCharge) addAborts(t *retainedTotals, user fair.Client, n int64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.abortsBy, c.abortsBy = addCount(t.abortsBy, user, n), addCount(c.abortsBy, user, n)
}

func addCount(counts map[fair.Client]int64, user fair.Client, n int64) map[fair.Client]int64 {
	if counts == nil {
		counts = map[fair.Client]int64{}
	}
	if counts[user] += n; counts[user] == 0 {
		delete(counts, user)
	}
	return counts
}

// countAborts brings the counts of aborted transactions up to date.
func (c *retainedCharge) countAborts(t *retainedTotals, txns *transactions) {
	old := int64(txns.abortedBefore(c.next))
	if old < c.aborts {
		// Retention has removed some. That relieves all users in proportion, in any order.
		for user, n := range c.abortsBy {
			c.addAborts(t, user, n*old/c.aborts-n)
		}
	}
	for _, a := range txns.aborted[old:] {
		if user, ok := c.users[a.ProducerID]; ok {
			c.addAborts(t, user, 1)
		}
		c.next = a.LastOffset + 1
	}
	t.aborts.Add(int64(len(txns.aborted)) - c.aborts)
	c.aborts = int64(len(txns.aborted))
}

// chargeRetained brings the partition's part of the limits up to date, and forgets the users of
// transactions that have ended. It needs mu.
func (p *Partition) chargeRetained(segments int64) {
	c, t, txns := &p.retained, &p.cfg.Budget.retained, &p.live.producers.txns
	if p.closed {
		segments, txns = 0, &transactions{}
	}
	t.segments.Add(segments - c.segments)
	c.segments = segments
	c.countAborts(t, txns)
	users := c.users
	c.users = nil
	for _, x := range txns.undecided {
		if user, ok := users[x.producer]; ok {
			c.setUser(x.producer, user)
		}
	}
}

func (c *retainedCharge) setUser(producer int64, user fair.Client) {
	if c.users == nil {
		c.users = map[int64]fair.Client{}
	}
	c.users[producer] = user
}

// admitTransaction refuses the first batch of a transaction if its user has aborted too many. Open
// transactions and markers always pass. It needs mu.
func (p *Partition) admitTransaction(r *logio.AppendRequest) error {
	t, txns, id := &p.cfg.Budget.retained, &p.live.producers.txns, r.Batch.ProducerID()
	if r.Batch.Control() || p.closed || !r.Batch.Transactional() || txns.isOpen(id) {
		return nil
	}
	user := fair.Client{User: r.Client.User}
	if user.User == "" {
		user.Address = r.Client.Address
	}
	p.retained.countAborts(t, txns)
	if t.refuses(user) {
		return errAbortMemory
	}
	if len(txns.aborted) >= abortsMax && !r.Internal { // all users share the logs of coordinators
		return errAbortsMax
	}
	p.retained.setUser(id, user)
	return nil
}

// crowded reports whether both the broker and this partition have many segments. It needs mu.
func (p *Partition) crowded() bool {
	t := &p.cfg.Budget.retained
	return t.segmentsMax > 0 && t.segments.Load() >= t.segmentsMax && p.retained.segments > segmentsFew
}

// limitedSealAge is sealAge, but at least sealAgeMin. It needs mu.
func (p *Partition) limitedSealAge() time.Duration {
	if age := sealAge(&p.settings); age > 0 {
		return max(age, p.sealAgeMin())
	}
	return 0
}

// sealAgeMin returns how long the limits for segments and snapshots keep a segment open that is not
// full. It needs mu.
func (p *Partition) sealAgeMin() time.Duration {
	// A segment that has left this disk still takes memory in its manifest, which no pool counts.
	exhausted := p.cfg.Budget.producers.Exhausted
	if p.crowded() || p.sealWastesSpace() || p.settings.Tiered && exhausted != nil && exhausted() {
		return crowdedSealAge
	}
	age := time.Duration(max(p.stable.producers.encodedBytes(0)-snapshotFreeBytes, 0)/snapshotBytesPerSecond) * time.Second
	if p.cfg.Congested != nil && p.cfg.Congested() {
		// A seal leads to an upload and to retention. Both propose, and no throttle slows them.
		return max(age, congestedSealAge)
	}
	return age
}

// sealExpired seals an expired active segment, so that it may go with the next step of retention.
// It waits for sealAgeMin, because a table or an upload may keep the sealed segments.
func (p *Partition) sealExpired() {
	p.mu.Lock()
	due := max(p.nowMs()-p.activeSinceMs, 0) >= p.sealAgeMin().Milliseconds()
	p.mu.Unlock()
	if due {
		p.Seal()
	}
}
