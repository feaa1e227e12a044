package group

import (
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
)

// TopicOffsets are the committed offsets of all groups in one topic, by group. They move with a
// topic that is mounted or restored.
type TopicOffsets map[string][]PartitionOffset

// PartitionOffset is a committed offset in a partition of a known topic.
type PartitionOffset struct {
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Metadata  string `json:"metadata,omitempty"`
}

// OffsetsIn returns the offsets in a topic of the groups in one partition of __consumer_offsets.
// The error is a Kafka error.
func (c *Coordinator) OffsetsIn(partition int32, topic string) (TopicOffsets, error) {
	found, err := TopicOffsets{}, error(kerr.NotCoordinator)
	c.WithPartition(partition, func(k *core) {
		if k.loading || k.dropped {
			return
		}
		err = nil
		for id, g := range k.groups { // order does not matter
			for _, p := range g.places() {
				o, committed := g.offsets[p]
				if p.topic != topic || !committed {
					continue
				}
				if o.past { // it may be above the end of its log
					err = kerr.CoordinatorLoadInProgress
				}
				found[id] = append(found[id], PartitionOffset{p.partition, k.cfg.withinLog(p, o).offset, o.metadata})
			}
		}
	})
	return found, err
}

// AddTo adds the offsets of all groups in a topic to found. complete is false if some did not fit
// into the memory.
func (f *ForeignOffsets) AddTo(found TopicOffsets, topic string) (complete bool) {
	f.mu.Lock()
	groups := slices.Sorted(maps.Keys(f.groups))
	f.mu.Unlock()
	for _, id := range groups {
		offsets, _ := f.Of(id, nil)
		for _, o := range offsets {
			if o.Topic == topic {
				found[id] = append(found[id], PartitionOffset{o.Partition, o.Offset, o.Metadata})
			}
		}
	}
	return f.room.Refused.Load() == 0
}
