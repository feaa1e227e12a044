package archive

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// dropReadable deletes older metadata objects with secrets that everybody who can read the bucket
// can read. Builds that did not encrypt them wrote such objects, in this incarnation and in those
// that were restored from. An object stays for the grace period, like all that readers may still
// use.
//
// Nobody needs these objects: restores and replicas use the newest one of the newest incarnation
// that has any, and that one was written by this leader or one like it.
func (k *Housekeeper) dropReadable(ctx context.Context) error {
	now := k.cfg.Now()
	if k.cfg.Readable == nil || k.meta.Number == 0 || now.Before(k.readableAt) {
		return nil
	}
	stored, err := k.cfg.Store.Now(ctx)
	if err != nil {
		return err
	}
	// No leader writes readable ones any more, so one pass is enough unless an object is too young.
	wait := time.Duration(1<<63 - 1)
	for n := k.cfg.Layout.Incarnation; n > 0; n-- {
		objects, err := listAll(ctx, k.cfg.Store, k.cfg.Layout.At(n).MetadataPrefix())
		if err != nil {
			return err
		}
		for _, o := range objects {
			if o.Key == k.cfg.Layout.Metadata(k.meta.Number) {
				continue
			}
			if readable, err := k.readable(ctx, o.Key); err != nil {
				return err
			} else if !readable {
				continue
			}
			if left := k.cfg.MetadataGrace - stored.Sub(o.LastModified); left > 0 {
				wait = min(wait, left)
				continue
			}
			if err := k.cfg.Store.Delete(ctx, o.Key); err != nil {
				if errors.Is(err, objstore.ErrDeleteRefused) {
					k.readableAt = now.Add(readableAgain) // worth a warning, but only one a day
				}
				return fmt.Errorf("delete cluster metadata with readable passwords: %w", err)
			}
		}
	}
	k.readableAt = now.Add(min(wait, readableAgain))
	return nil
}

// readableAgain is how long a leader does not look again: one of an older build may have led in
// between.
const readableAgain = 24 * time.Hour

// readable reports whether a metadata object has readable secrets. One that cannot be decoded has
// none that a reader could use.
func (k *Housekeeper) readable(ctx context.Context, key string) (bool, error) {
	body, err := k.cfg.Store.Get(ctx, key, 0, -1)
	if errors.Is(err, objstore.ErrNotFound) {
		return false, nil
	}
	if err != nil {
		return false, err
	}
	m, err := manifest.DecodeMetadata(body)
	return err == nil && k.cfg.Readable(m.Blob), nil
}
