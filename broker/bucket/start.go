package bucket

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// StartTimeout bounds a request to the bucket that the start of a broker waits for.
const StartTimeout = 5 * time.Second

// unreachable reports whether the bucket has not answered. It may answer later.
func unreachable(err error) bool {
	return errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded)
}

// CheckNew refuses a bucket that cannot be used, before the broker founds or joins a cluster.
// Afterwards the data directory would belong to that cluster, and a start with the right bucket
// would go on with it. A bucket that does not answer passes, as at any start.
func CheckNew(ctx context.Context, store objstore.Store) error {
	ctx, stop := context.WithTimeout(ctx, StartTimeout)
	defer stop()
	if _, err := store.List(ctx, manifest.Layout{}.RootPrefix(), "", 1); err != nil && !unreachable(err) {
		return fmt.Errorf("list the bucket: %w", err)
	}
	return nil
}

// ConnectAtStart tries Connect once. It fails only if the broker must not start. Otherwise a loop
// goes on trying.
func (b *Bucket) ConnectAtStart(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, StartTimeout)
	defer stop()
	switch err := b.Connect(ctx); {
	case unreachable(err):
		b.cfg.Log.Warn("cannot reach the bucket; tiered topics wait for it", "bucket", b.cfg.URL, "error", err)
	case errors.Is(err, objstore.ErrDenied) && (b.cfg.InUse || b.Connected()):
		// Its credentials were right once and have ended: what is on the disks is served.
		b.cfg.Log.Error("the bucket denies access to this broker; tiered topics wait for it", "bucket", b.cfg.URL, "error", err)
	default:
		return err
	}
	return nil
}
