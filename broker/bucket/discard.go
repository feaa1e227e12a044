package bucket

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"tidewater/broker/log/partition"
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
	var faults []error
	for _, id := range slices.SortedFunc(maps.Keys(parts), record.PartitionID.Compare) {
		u := parts[id]
		if u.discarder == nil && (Source{u.p}).Marks().Forgotten {
			b.mu.Lock()
			u.discarder = b.newArchive(u.tieredPartition)
			b.mu.Unlock()
		}
		if u.discarder == nil {
			continue
		}
		if err := u.discarder.Discard(ctx); err != nil {
			// The bucket's trouble is that of all partitions, so do not ask for each of them.
			if faults = append(faults, fmt.Errorf("delete the objects of %s-%d: %w", u.topic, id.Partition, err)); errors.Is(err, objstore.ErrUnavailable) {
				break
			}
		}
	}
	return errors.Join(faults...)
}
