package restored

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/broker/coordinator/txn"
	"tidewater/broker/log/partition"
	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// older reads a log backwards, segment by segment, and gives see the markers, until no
// marker can be left that is sought. The replay has given those from Partition.SnapshotAt on.
//
//	| segment | segment | segment | replayed |
//	          ◂─ scan ─◂─ scan ─◂─
//	          ^ here no producer that is sought had come that far: stop
func (r *restorer) older(ctx context.Context, p *restore.Partition, sought []txn.MarkerSearch, see func([]logio.Marker)) error {
	producers, err := partition.SnapshotProducers(p.Snapshot)
	if err != nil {
		return err
	}
	wanted := func() bool {
		return slices.ContainsFunc(sought, func(s txn.MarkerSearch) bool { return s.In(producers) })
	}
	if !wanted() {
		return nil
	}
	entries := manifest.NewReader(r.Restore.Store, p.Dir)
	if err := entries.Load(ctx); err != nil {
		if errors.Is(err, objstore.ErrNotFound) {
			return nil
		}
		return err
	}
	for e, err := range backwards(ctx, r.Restore.Store, entries.Current(), p.SnapshotAt) {
		if err != nil {
			return err
		}
		if !wanted() {
			return nil
		}
		var before []byte
		if e.Index != "" {
			x, err := manifest.ReadIndex(ctx, r.Restore.Store, &e)
			if err != nil {
				return err
			}
			before = x.ProducersAtBase
		}
		found, err := r.replayTo(ctx, p, before, e.Base, e.Next())
		if err != nil {
			return err
		}
		see(found.Markers)
		r.note(p, found, e.Next())
		// Where a segment has no state of producers, the one before it is read, too.
		if len(before) > 0 || e.Base == 0 {
			if producers, err = partition.SnapshotProducers(before); err != nil {
				return fmt.Errorf("%s: %w", e.Index, err)
			}
		}
	}
	return nil
}

// unlessLost passes over the error of an old segment that the bucket has lost, if the user allows
// it. Nothing else that is restored needs that segment.
func (r *restorer) unlessLost(err error) error {
	switch {
	case !restore.IsDamage(err):
		return err
	case r.Restore.EndAtDamage:
		return nil
	}
	return fmt.Errorf("%w; if it stays so, restore with --end-at-damage: "+
		"transactions that are open elsewhere, and of which only this log says that they were committed, are then aborted", err)
}

// backwards returns the segments below an offset, newest first.
func backwards(ctx context.Context, store objstore.Store, m *manifest.Manifest, below record.Offset) func(yield func(manifest.Entry, error) bool) {
	return func(yield func(manifest.Entry, error) bool) {
		list := m.Entries
		for page := len(m.Pages); ; page-- {
			for i := len(list) - 1; i >= 0; i-- {
				if list[i].Base < below && !yield(list[i], nil) {
					return
				}
			}
			if page == 0 {
				return
			}
			var err error
			if list, err = manifest.ReadPage(ctx, store, m.Pages[page-1]); err != nil {
				yield(manifest.Entry{}, err)
				return
			}
		}
	}
}
