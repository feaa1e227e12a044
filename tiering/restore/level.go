package restore

import (
	"context"
	"errors"

	"tidewater/internal/featurelevel"
	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// CheckLevels returns featurelevel.ErrTooOld if a cluster in the bucket is too old for this build.
// Other errors are those of the store. It is for callers that would write to the bucket
// without reading any cluster; a reader gets the same error from the header of each object.
func CheckLevels(ctx context.Context, store objstore.Store) error {
	ids, err := Clusters(ctx, store, "")
	if err != nil {
		return err
	}
	for _, id := range ids {
		// Every cluster writes its first root before anything else. Damage there, or a missing right
		// to read it, is a matter for that cluster only.
		_, err := manifest.ReadRoot(ctx, store, manifest.Layout{ClusterID: id, Incarnation: 1})
		if errors.Is(err, featurelevel.ErrTooOld) || errors.Is(err, objstore.ErrUnavailable) || ctx.Err() != nil {
			return err
		}
	}
	return nil
}
