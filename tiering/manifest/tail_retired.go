package manifest

import (
	"context"
	"errors"
	"fmt"

	"tidewater/internal/objstore"
)

// TailsFrom returns the number of the oldest tail object of a series that a reader may need. All
// lower ones were retired more than a grace period ago. They are deleted, unless the bucket refuses
// deletes. The result is 0 if no tail manifest says more.
func TailsFrom(ctx context.Context, store objstore.Store, l Layout, s Series) (uint64, error) {
	n, err := Newest(ctx, store, l.TailManifestPrefix(s), 0)
	if err != nil || n == 0 {
		return 0, err
	}
	body, err := store.Get(ctx, l.TailManifest(s, n), 0, -1)
	if errors.Is(err, objstore.ErrNotFound) {
		return 0, nil // this bucket deletes
	}
	if err != nil {
		return 0, err
	}
	// If the manifest is damaged, reading all objects is slow but correct.
	if m, err := DecodeTailManifest(body); err == nil && m.Series == s {
		return m.RetiredFrom, nil
	}
	return 0, nil
}

// tailManifestRaces limits how often the newest tail manifest may be deleted before it is read.
const tailManifestRaces = 4

// FirstLiveTail returns the number below which the tail objects of a series are retired. The error
// is ErrCorrupt if the newest tail manifest is damaged.
func FirstLiveTail(ctx context.Context, store objstore.Store, l Layout, s Series) (uint64, error) {
	for range tailManifestRaces {
		n, err := Newest(ctx, store, l.TailManifestPrefix(s), 0)
		if err != nil || n == 0 {
			return 1, err
		}
		body, err := store.Get(ctx, l.TailManifest(s, n), 0, -1)
		if errors.Is(err, objstore.ErrNotFound) {
			continue
		}
		if err != nil {
			return 0, err
		}
		m, err := DecodeTailManifest(body)
		if err != nil {
			return 0, fmt.Errorf("read %s: %w", l.TailManifest(s, n), err)
		}
		return m.First, nil
	}
	return 0, fmt.Errorf("tail manifests of series %s vanish while they are read: %w", s, objstore.ErrUnavailable)
}
