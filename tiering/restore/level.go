package restore

import (
	"cmp"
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
	_, err := readLevels(ctx, store)
	return err
}

// CheckUsable is CheckLevels for a broker, which writes only its own cluster. It accepts a bucket
// that this build's level uses already. Otherwise one start of an earlier build on that bucket
// would keep new brokers from joining a healthy cluster.
func CheckUsable(ctx context.Context, store objstore.Store) error {
	if readable, err := readLevels(ctx, store); !readable {
		return err
	}
	return nil
}

// readLevels reports whether this build reads any cluster, and returns the error of CheckLevels.
func readLevels(ctx context.Context, store objstore.Store) (readable bool, tooOld error) {
	ids, err := Clusters(ctx, store, "")
	if err != nil {
		return false, err
	}
	for _, id := range ids {
		// Every cluster writes its first root before anything else. Damage there, or a missing right
		// to read it, is a matter for that cluster only.
		switch _, err := manifest.ReadRoot(ctx, store, manifest.Layout{ClusterID: id, Incarnation: 1}); {
		case err == nil:
			readable = true
		case errors.Is(err, featurelevel.ErrTooOld):
			tooOld = err
		case errors.Is(err, objstore.ErrUnavailable) || ctx.Err() != nil:
			return readable, cmp.Or(tooOld, err)
		}
	}
	return readable, tooOld
}
