package bucket

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidewater/internal/featurelevel"
	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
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
	if err := restore.CheckUsable(ctx, store); err != nil && !unreachable(err) {
		return err
	}
	return nil
}

// ErrUsed begins the error of CheckUnused for a bucket with another cluster.
var ErrUsed = errors.New("the bucket already has")

// CheckUnused refuses a bucket from which another cluster than own could be restored, and a bucket
// that does not answer. The Kubernetes operator looks for the words "the bucket already has".
func CheckUnused(ctx context.Context, store objstore.Store, own [16]byte) error {
	ctx, stop := context.WithTimeout(ctx, StartTimeout)
	defer stop()
	all, err := restore.Clusters(ctx, store, "")
	if err != nil {
		return fmt.Errorf("check that the bucket is unused: %w", err)
	}
	var found []string
	for _, id := range all {
		if id == own || len(found) == lostAmongMax {
			continue
		}
		switch l, err := restore.Find(ctx, store, "", id, ReadTopics); {
		case err == nil:
			found = append(found, fmt.Sprintf("cluster %s at incarnation %d", manifest.ClusterName(id), l.Incarnation))
		case !errors.Is(err, restore.ErrNothing):
			return fmt.Errorf("check that the bucket is unused: %w", err)
		}
	}
	if len(found) == 0 {
		return nil
	}
	return fmt.Errorf("%w %s: if its disks are lost, stop all its brokers and run 'tidewater restore' with this broker's settings; "+
		"for a new, empty cluster, choose another prefix in the bucket, or set require-unused-bucket to false", ErrUsed, strings.Join(found, ", and "))
}

// ConnectAtStart tries Connect once. It fails only if the broker must not start. Otherwise a loop
// goes on trying.
func (b *Bucket) ConnectAtStart(ctx context.Context) error {
	err := b.connectOrPostpone(ctx)
	if forbidsStart(err) {
		// The next start may not reach the bucket. It would then miss the fence, and free segments.
		return errors.Join(err, b.cfg.RevokeChecks())
	}
	return err
}

func (b *Bucket) connectOrPostpone(ctx context.Context) error {
	ctx, stop := context.WithTimeout(ctx, StartTimeout)
	defer stop()
	err := b.Connect(ctx)
	switch {
	case err == nil || forbidsStart(err):
		return err
	case unreachable(err):
		b.cfg.Log.Warn("cannot reach the bucket; tiered topics wait for it", "bucket", b.cfg.URL, "error", err)
		return nil
	case !b.cfg.InUse || errors.Is(err, context.Canceled):
		return err // with a new bucket, the settings are probably wrong
	case errors.Is(err, objstore.ErrDenied):
		b.cfg.Log.Error("the bucket denies access to this broker; tiered topics wait for it", "bucket", b.cfg.URL, "error", err)
	default:
		b.cfg.Log.Error("cannot use the bucket; tiered topics wait for it", "bucket", b.cfg.URL, "error", err)
	}
	// The bucket has worked before, so the broker serves its disks. If only writes fail, the bucket
	// still shows a promote, which must stop this broker before its first ack.
	if err := b.handover.Read(ctx); forbidsStart(err) {
		return err
	}
	return nil
}

// forbidsStart reports whether the bucket has shown that this broker must not use it: a fence
// applies or would not hold, or this build cannot read its format.
func forbidsStart(err error) bool {
	final := []error{manifest.ErrFenced, errWrongBucket, objstore.ErrUnfit, manifest.ErrVersion, featurelevel.ErrTooOld}
	return slices.ContainsFunc(final, func(kind error) bool { return errors.Is(err, kind) })
}
