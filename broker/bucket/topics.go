package bucket

import (
	"fmt"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/tiering/check"
	"tidewater/tiering/restore"
)

// ReadTopics returns the topics whose records are in the bucket, from the cluster metadata there.
func ReadTopics(metadata []byte) ([]restore.Topic, error) {
	v, err := cluster.DecodeView(metadata)
	if err != nil {
		return nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	return Topics(v), nil
}

// Topics returns the topics whose records are in the bucket. v comes from the metadata there: the
// settings of this broker's own cluster do not matter.
func Topics(v *cluster.View) []restore.Topic {
	return topicsWith(v, func(s topicconfig.Settings) bool { return s.Tiered })
}

// ReadDeleted is restore.Config.Deleted.
func ReadDeleted(metadata []byte) (ids []record.TopicID, _ error) {
	v, err := cluster.DecodeView(metadata)
	if err != nil {
		return nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	for _, d := range v.Deletions() {
		ids = append(ids, d.Topic)
	}
	return ids, nil
}

// ReadDiscarded is restore.Config.Discarded.
func ReadDiscarded(metadata []byte) ([]restore.Topic, error) {
	v, err := cluster.DecodeView(metadata)
	if err != nil {
		return nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	return topicsWith(v, func(s topicconfig.Settings) bool { return !s.Tiered && s.RemoteDeleteOnDisable }), nil
}

// topicsWith returns the topics whose own properties match.
func topicsWith(v *cluster.View, match func(topicconfig.Settings) bool) (out []restore.Topic) {
	for _, t := range v.Topics() {
		if match(t.OwnSettings()) {
			out = append(out, restore.Topic{Name: t.Name, ID: t.ID, Partitions: int32(len(t.Partitions))})
		}
	}
	return out
}

// CheckedTopics is check.Config.Topics.
func CheckedTopics(metadata []byte) (check.Topics, error) {
	v, err := cluster.DecodeView(metadata)
	if err != nil {
		return check.Topics{}, fmt.Errorf("read cluster metadata: %w", err)
	}
	topics := check.Topics{Tiered: Topics(v)}
	for _, d := range v.Deletions() {
		topics.Deleting = append(topics.Deleting, d.Topic)
	}
	return topics, nil
}
