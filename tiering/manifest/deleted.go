package manifest

import (
	"context"
	"errors"
	"fmt"

	"tidewater/internal/objstore"
)

// DeletedPrefix returns the prefix of the marks of deleted topics. A TopicFolder follows it. The
// topic's objects are deleted a grace period after the mark was stored.
func (l Layout) DeletedPrefix() string { return l.Prefix() + "deleted/" }

// DeletingPrefix is DeletedPrefix for the marks which say that this deletion has begun.
func (l Layout) DeletingPrefix() string { return l.Prefix() + "deleting/" }

// LeftOut returns the key of the object which says that the restore of this incarnation has left a
// topic in the bucket. It is in the topic's folder, so that marks of earlier incarnations no longer
// count.
func (l Layout) LeftOut(folder string) string { return l.Prefix() + folder + "/left-out" }

// BeginsEmpty returns the key of the object which says that a topic's tiering was off at the
// restore point of this incarnation. The rest of this folder then names no object of earlier
// incarnations, so their marks still count.
func (l Layout) BeginsEmpty(folder string) string { return l.Prefix() + folder + "/begins-empty" }

// Mark stores a mark about a topic. If it exists, it keeps its time.
func Mark(ctx context.Context, store objstore.Store, key, topic string) error {
	if err := store.PutIfAbsent(ctx, key, []byte(topic+"\n")); err != nil && !errors.Is(err, objstore.ErrExists) {
		return fmt.Errorf("store %s: %w", key, err)
	}
	return nil
}

// HasTopic reports whether an incarnation has any object in a topic's folder.
func HasTopic(ctx context.Context, store objstore.Store, l Layout, folder string) (bool, error) {
	return hasAny(ctx, store, l.Prefix()+folder+"/")
}

// Complete reports whether an incarnation has metadata. Others are those of restores that failed or
// still run.
func Complete(ctx context.Context, store objstore.Store, l Layout) (bool, error) {
	return hasAny(ctx, store, l.MetadataPrefix())
}

func hasAny(ctx context.Context, store objstore.Store, prefix string) (bool, error) {
	page, err := store.List(ctx, prefix, "", 1)
	if err != nil {
		return false, fmt.Errorf("list %s: %w", prefix, err)
	}
	return len(page.Objects) > 0, nil
}
