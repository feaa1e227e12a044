package manifest

import (
	"context"
	"errors"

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
