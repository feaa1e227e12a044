package restore

import (
	"context"
	"errors"
	"fmt"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Fork says where the logs of an incarnation leave those of its source. A failback finds with it
// the records that only the old cluster has.
//
//	source    ├──── in both ────┼── only in the old data directories ──┤
//	restored  ├──── in both ────┼ markers ┼── new records ──▶
//	                            ▲ End
type Fork struct {
	Source uint32 `json:"source"`
	// KeptOpen says that open transactions continued in the new incarnation. Otherwise the restore
	// aborted those in ForkPartition.Open.
	KeptOpen   bool            `json:"kept_open,omitempty"`
	Partitions []ForkPartition `json:"partitions"`
}

// ForkPartition is one log of a Fork.
type ForkPartition struct {
	TopicID   string        `json:"topic_id"`
	Partition int32         `json:"partition"`
	Start     record.Offset `json:"start,omitempty"`
	End       record.Offset `json:"end"`
	// Open has the first offsets of the transactions that were open at End and that the restore did
	// not commit, by producer id. The source may have committed them later. If the restore aborted
	// earlier transactions of the producer, too, the offset is that of the first one.
	Open map[int64]record.Offset `json:"open,omitempty"`
}

func forkKey(l manifest.Layout) string { return l.Prefix() + "fork" }

// Save stores the fork of the incarnation l, which must not be complete yet.
func (f *Fork) Save(ctx context.Context, store objstore.Store, l manifest.Layout) error {
	if err := manifest.PutNew(ctx, store, forkKey(l), encodeJSON(f)); err != nil {
		return fmt.Errorf("store where the restored logs end: %w", err)
	}
	return nil
}

// ErrNotReplaced reports that no complete incarnation is newer than the given one.
var ErrNotReplaced = errors.New("no promote or restore has replaced this cluster")

// FindFork returns where the newest incarnation, or one that it continues, has left the incarnation
// old. The fork is nil if that is not known: a build without forks made the restore, or the newest
// incarnation does not descend from old.
func FindFork(ctx context.Context, store objstore.Store, old manifest.Layout) (*Fork, error) {
	l, err := newestComplete(ctx, store, old)
	if err != nil {
		return nil, err
	}
	if l.Incarnation <= old.Incarnation {
		return nil, ErrNotReplaced
	}
	for {
		var f Fork
		switch err := getJSON(ctx, store, forkKey(l), &f); {
		case errors.Is(err, objstore.ErrNotFound):
			return nil, nil
		case err != nil:
			return nil, err
		case f.Source == old.Incarnation:
			return &f, nil
		case f.Source < old.Incarnation || f.Source >= l.Incarnation:
			return nil, nil
		}
		l = l.At(f.Source)
	}
}
