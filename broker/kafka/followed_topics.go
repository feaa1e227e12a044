package kafka

import (
	"tidewater/broker/cluster"
	"tidewater/internal/record"
)

// FollowedTopics describes the topics that a read replica follows. They have no Raft groups, so the
// controller has neither their leaders nor their properties. The zero value follows none.
type FollowedTopics struct {
	// Leader returns the broker that serves a partition, and false if the partition is not followed.
	Leader func(record.PartitionID) (node int32, epoch record.LeaderEpoch, ok bool)
	// Properties returns the properties that a followed topic has on the source.
	Properties func(*cluster.Topic) map[string]string
}

func (f *FollowedTopics) leader(id record.PartitionID) (l leaderAndEpoch, ok bool) {
	if f.Leader != nil {
		l.node, l.epoch, ok = f.Leader(id)
	}
	return l, ok
}

func (f *FollowedTopics) has(id record.PartitionID) bool {
	_, ok := f.leader(id)
	return ok
}

// properties returns a topic's own properties for clients.
func (f *FollowedTopics) properties(t *cluster.Topic) map[string]string {
	if f.Properties == nil || !t.Followed() {
		return t.Configs
	}
	return f.Properties(t)
}

// replicasOf returns the replicas of a partition for clients. A followed one has only its leader.
func replicasOf(t *cluster.Topic, p *cluster.Partition, l leaderAndEpoch) []int32 {
	if t.Followed() && l.node != cluster.NoLeader {
		return []int32{l.node}
	}
	return p.Nodes()
}
