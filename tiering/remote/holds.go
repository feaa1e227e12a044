package remote

import (
	"context"
	"errors"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Holds returns the exclusive end of the prefix of [from, to) for which the bucket has all objects
// that the newest manifest names. It returns from if the first object is missing. It reloads the
// manifest and checks each object.
func (p *Partition) Holds(ctx context.Context, from, to record.Offset) (record.Offset, error) {
	if _, err := p.Refresh(ctx); err != nil {
		return from, err
	}
	m, err := p.known(ctx, 0)
	if err != nil {
		return from, err
	}
	end := from
	err = p.walk(ctx, m, func(g manifest.Page) bool { return g.Last < from }, func(e *manifest.Entry) (bool, error) {
		if e.Last < from {
			return true, nil
		}
		// Stop at a gap between entries, or when the range is covered.
		if e.Base > end || end >= to {
			return false, nil
		}
		there, err := p.whole(ctx, e)
		if there {
			end = e.Next()
		}
		return there, err
	})
	return min(end, to), storageError(err)
}

// whole reports whether the bucket has the objects of an entry, and the data object in full size.
func (p *Partition) whole(ctx context.Context, e *manifest.Entry) (bool, error) {
	for _, key := range []string{e.Key, e.Index} {
		if key == "" {
			continue
		}
		in, err := p.cfg.Store.Head(ctx, key)
		if errors.Is(err, objstore.ErrNotFound) || err == nil && key == e.Key && in.Size < e.Position+e.Length {
			return false, nil
		}
		if err != nil {
			return false, err
		}
	}
	return true, nil
}
