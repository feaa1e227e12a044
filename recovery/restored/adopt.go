package restored

import (
	"context"
	"time"

	"tidewater/broker/log/partition"
	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// Adopt makes the log in from the beginning of a new partition, and returns what its replicas begin
// with. The log must have no open transaction. After an error Adopt can be called again.
func Adopt(ctx context.Context, store objstore.Store, from manifest.Dir, to restore.Adoption, now func() time.Time) (*partition.RestoredState, error) {
	cache, err := remote.OpenCache(remote.CacheConfig{})
	if err != nil {
		return nil, err
	}
	log, err := restore.OpenStoredLog(ctx, store, from)
	if err != nil {
		return nil, err
	}
	r := &restorer{Config: Config{Cache: cache, Restore: restore.Config{Store: store, Now: now, Work: to.Work}}}
	found, err := r.replay(ctx, &log.Partition)
	if err != nil {
		return nil, err
	}
	// Another cluster gives the same producer ids to other producers. Their batches must not count as
	// duplicates.
	if to.Producers, err = partition.WithoutProducers(found.Snapshot); err != nil {
		return nil, err
	}
	if err := log.Adopt(ctx, to); err != nil {
		return nil, err
	}
	start := &partition.RestoredState{Next: log.End, LogStart: log.LogStart, Archived: log.End, Epochs: log.Epochs,
		Producers: to.Producers, FloorTerm: uint64(log.FloorTerm)}
	if log.End > 0 { // see Run
		start.Manifest = 1
	}
	return start, nil
}
