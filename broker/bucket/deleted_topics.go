package bucket

import (
	"context"
	"slices"
	"sync"
	"time"

	"tidewater/internal/limit/parallel"
	"tidewater/tiering/restore"
)

const (
	// saveAfter is how long after a topic's deletion its last tail objects have arrived.
	saveAfter = 2 * time.Second
	// saveGraceMin is the shortest grace period for which the records are saved. Tail objects last as
	// long by themselves.
	saveGraceMin = time.Minute
	// deletedTopicsMax bounds the topics that wait while the bucket fails.
	deletedTopicsMax = 10_000
)

// deletedTopics are the deleted topics whose newest records are still to be saved
// (restore.SaveDeleted). If the process ends first, a restore of the topic names these records as
// missing.
type deletedTopics struct {
	mu     sync.Mutex
	topics []restore.Topic
	times  []time.Time // of their deletion, the oldest first
}

func (d *deletedTopics) add(t restore.Topic, now time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.topics) < deletedTopicsMax {
		d.topics, d.times = append(d.topics, t), append(d.times, now)
	}
}

// before returns the topics that were deleted before a time.
func (d *deletedTopics) before(t time.Time) []restore.Topic {
	d.mu.Lock()
	defer d.mu.Unlock()
	n, _ := slices.BinarySearchFunc(d.times, t, time.Time.Compare)
	return slices.Clone(d.topics[:n])
}

// drop removes the oldest n topics.
func (d *deletedTopics) drop(n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.topics, d.times = slices.Delete(d.topics, 0, n), slices.Delete(d.times, 0, n)
}

// saveRequests is how many tail objects or partitions a broker saves as segments at a time.
const saveRequests = 16

// saveDeleted saves the newest records of all topics that wait, in one pass over the tail objects.
func (b *Bucket) saveDeleted(ctx context.Context) error {
	now, grace := b.cfg.Now(), b.cfg.periods().Grace
	// Nothing may be written to a topic's folder when its deletion begins: that would stay for good.
	b.deleted.drop(len(b.deleted.before(now.Add(-grace / 2))))
	topics := b.deleted.before(now.Add(-saveAfter))
	if len(topics) == 0 || b.Fenced() {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, grace/4)
	defer stop()
	cfg := restore.Config{Store: b.cfg.Store, AtOnce: parallel.AtMost(saveRequests), Work: restore.NewWorkspace(b.cfg.ScratchDir)}
	defer cfg.Work.Close()
	if err := restore.SaveDeleted(ctx, cfg, b.cfg.Layout, topics); err != nil {
		return err
	}
	b.deleted.drop(len(topics))
	return nil
}

// reapRequests is how many objects of a deleted topic are deleted at a time. That is about 1,000 a
// second, and S3 allows 3,500 writes and deletes for one prefix.
const reapRequests = 32

// reap deletes the objects of the deleted topics whose grace period is over.
func (b *Bucket) reap(ctx context.Context) error {
	if !b.Connected() || b.Fenced() {
		return nil
	}
	return b.housekeeper.Reap(ctx, parallel.AtMost(reapRequests))
}
