package group

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// What a coordinator knows about topics, without any group.

// topicID returns the id of a topic; ok is false if the topic does not exist.
func (c *Config) topicID(name string) (id record.TopicID, ok bool) {
	if c.Topics == nil {
		return id, false
	}
	id, _, ok = c.Topics.ByName(name)
	return id, ok
}

// topicName returns the name of a topic; ok is false if the topic was deleted.
func (c *Config) topicName(id record.TopicID) (name string, ok bool) {
	if c.Topics == nil {
		return "", false
	}
	name, _, ok = c.Topics.ByID(id)
	return name, ok
}

// partitionCount returns how many partitions a topic has.
func (c *Config) partitionCount(topic string) (n int32, known bool) {
	if c.Topics == nil {
		return 1 << 30, true
	}
	_, n, known = c.Topics.ByName(topic)
	return n, known
}

// refs returns the partitions that exist of those that the classic protocol names by topic name,
// sorted.
func (c *Config) refs(topics []kmsg.ConsumerMemberMetadataOwnedPartition) (out []ref) {
	for _, t := range topics {
		if c.Topics == nil {
			return nil
		}
		id, partitions, _ := c.Topics.ByName(t.Topic)
		for _, p := range t.Partitions {
			if p >= 0 && p < partitions {
				out = append(out, ref{id, p})
			}
		}
	}
	slices.SortFunc(out, ref.compare)
	return slices.Compact(out)
}

// withinLog lowers an offset from before a loss (a restore, or a recovery from a lost majority) to
// where the log ended then.
//
// The consumer read records that are lost. New records have their offsets, so a group that went on
// from the committed offset would skip them. The current end of the log does not matter: it may be
// above the committed offset already. The leader epoch of the last record read tells old offsets
// from new ones.
//
// The answer has no leader epoch from before the loss. Some clients (Sarama is one) commit the
// epoch that they fetched when they started, however far they have read since; with an old one all
// their commits would be lowered.
func (c *Config) withinLog(at topicPartition, o offset) offset {
	if end, lost := c.LostFrom(at.topic, at.partition, record.LeaderEpoch(o.epoch)); lost {
		o.offset, o.epoch = min(o.offset, int64(end)), -1
	}
	return o
}
