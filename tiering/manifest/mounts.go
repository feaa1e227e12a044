package manifest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// UnmountedPrefix returns the prefix of the folders of the cluster's unmounted topics. It is
// outside all incarnations, because no restore brings such a topic back.
func (l Layout) UnmountedPrefix() string { return l.cluster() + "unmounted/" }

// Offer returns the key of the object which says that the cluster has unmounted a topic. From then
// on the topic's objects belong to the cluster that mounts it.
func (l Layout) Offer(topic string, id record.TopicID) string {
	return l.UnmountedPrefix() + TopicFolder(topic, id) + "/offer"
}

// Unmounting returns the key of a topic's group offsets and schemas, while it is being
// unmounted.
func (l Layout) Unmounting(topic string, id record.TopicID) string {
	return l.Prefix() + "unmounting/" + TopicFolder(topic, id)
}

// ClaimedBy returns the id of the cluster that has claimed the offer of a topic, or "" if none has.
func ClaimedBy(ctx context.Context, store objstore.Store, l Layout, topic string, id record.TopicID) (string, error) {
	key := l.UnmountedPrefix() + TopicFolder(topic, id) + "/claim"
	text, err := store.Get(ctx, key, 0, -1)
	if errors.Is(err, objstore.ErrNotFound) {
		return "", nil
	}
	if err != nil {
		return "", fmt.Errorf("read %s: %w", key, err)
	}
	var claim struct{ Cluster string }
	_ = json.Unmarshal(text, &claim) // a damaged claim names no cluster
	return claim.Cluster, nil
}

// Start returns the key of the state with which the replicas of a mounted partition begin. It is in
// the topic's folder, but not in the partition's, where it would be an orphan.
func (d Dir) Start() string {
	return fmt.Sprintf("%s%s/start/%d", d.Layout.Prefix(), TopicFolder(d.Topic, d.ID.Topic), d.ID.Partition)
}
