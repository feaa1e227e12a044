package bucket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"tidewater/broker/log/partition"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
)

// untieredPartition is a partition that does not belong in the bucket. It may have objects from a
// time when it did.
type untieredPartition struct {
	tieredPartition
	// discarder is nil until the partition has objects to delete. It belongs to the archive loop.
	discarder *archive.Partition
}

// Discard ends the upload of a partition. Until Archive or Drop, the objects that its log has given
// up are deleted (archive.Partition.Discard).
func (b *Bucket) Discard(topic string, p *partition.Partition) {
	b.Drop(p.ID())
	b.mu.Lock()
	defer b.mu.Unlock()
	b.notTiered[p.ID()] = &untieredPartition{tieredPartition: tieredPartition{topic, p}}
}

// discardsAtOnce is how many partitions delete their objects at a time.
const discardsAtOnce = 16

// discard deletes the objects of partitions that are no longer tiered, if it is time for that. Only
// the archive loop calls it, so it never runs next to the uploads of the same partition.
func (b *Bucket) discard(ctx context.Context) error {
	if !b.Connected() || time.Since(b.discardedAt) < CleanupEvery(b.cfg.DeleteGrace) {
		return nil
	}
	b.discardedAt = time.Now()
	b.mu.Lock()
	parts := maps.Clone(b.notTiered)
	b.mu.Unlock()
	var due []*untieredPartition
	for _, id := range slices.SortedFunc(maps.Keys(parts), record.PartitionID.Compare) {
		u := parts[id]
		if u.discarder == nil && (Source{u.p}).Marks().Forgotten {
			b.mu.Lock()
			u.discarder = b.newArchive(u.tieredPartition)
			b.mu.Unlock()
		}
		if u.discarder != nil {
			due = append(due, u)
		}
	}
	faults := make([]error, len(due))
	outage := parallel.AtMost(discardsAtOnce)(ctx, len(due), func(ctx context.Context, i int) error {
		u := due[i]
		if err := u.discarder.Discard(ctx); err != nil {
			faults[i] = fmt.Errorf("delete the objects of %s-%d: %w", u.topic, u.p.ID().Partition, err)
		}
		// The bucket's trouble is that of all partitions, so do not ask for each of them.
		if errors.Is(faults[i], objstore.ErrUnavailable) {
			return faults[i]
		}
		return nil
	})
	if outage != nil {
		return outage
	}
	return errors.Join(faults...)
}
