package cluster

import (
	"maps"
	"slices"
	"strings"

	"tidewater/internal/record"
)

// View is the state of the cluster after one command. It never changes. What it returns is shared,
// and must not be changed.
type View struct {
	identity     Identity
	applied      record.Index
	term         uint64 // of the entry at applied
	featureLevel uint32
	restoring    bool

	entities
	names       map[string]*Topic // derived from topics
	rules       *rules            // derived from acls
	quotaLookup *quotaLookup      // derived from quotas
	secret      []byte            // nil until the leader has created it; see Controller.DeriveKey
	// loginRequired is only in snapshots for the bucket; see ExportOptions.
	loginRequired bool

	nextProducerID int64
	nextReplicaID  uint64
	// epochFloor is above the leader epochs of all earlier incarnations. With applied added, it also
	// reaches those of deleted topics.
	epochFloor record.LeaderEpoch
	// loads, partitions and moves are derived from topics, and not stored.
	loads      map[int32]Load
	partitions int
	moves      int
	// nextControllerID is the next replica id of the controller's own group.
	nextControllerID uint64
}

// Identity returns the identity of the cluster. Before Bootstrap its ClusterID is zero.
func (v *View) Identity() Identity { return v.identity }

// Applied returns the Index of the last command in the view.
func (v *View) Applied() record.Index { return v.applied }

// FeatureLevel returns the cluster's feature level (features.go).
func (v *View) FeatureLevel() uint32 { return v.featureLevel }

// Restoring reports that a restore has started and not ended. It has to run again before clients
// are served.
func (v *View) Restoring() bool { return v.restoring }

// NextProducerID returns the first producer id that was not reserved yet.
func (v *View) NextProducerID() int64 { return v.nextProducerID }

// Topic finds a topic by id, nil if there is none.
func (v *View) Topic(id record.TopicID) *Topic { return v.topics[id] }

// TopicByName finds a topic by name, nil if there is none.
func (v *View) TopicByName(name string) *Topic { return v.names[name] }

// Topics lists all topics, sorted by name.
func (v *View) Topics() []*Topic {
	return slices.SortedFunc(maps.Values(v.topics), func(a, b *Topic) int { return strings.Compare(a.Name, b.Name) })
}

// TopicCount is the number of topics.
func (v *View) TopicCount() int { return len(v.topics) }

// Broker finds a broker, nil if there is none.
func (v *View) Broker(id int32) *Broker { return v.brokers[id] }

// Brokers lists all brokers by id.
func (v *View) Brokers() []*Broker {
	return slices.SortedFunc(maps.Values(v.brokers), func(a, b *Broker) int { return int(a.ID) - int(b.ID) })
}

// ClusterDefault stands for the configs that apply to all brokers.
const ClusterDefault int32 = -1

// BrokerConfigs returns the dynamic properties of a broker, or with ClusterDefault those for all
// brokers; nil if there are none.
func (v *View) BrokerConfigs(node int32) map[string]string {
	if c := v.brokerConfigs[node]; c != nil {
		return c.Props
	}
	return nil
}

// PropertiesVersion increases with each change of the properties that apply to a topic on a broker:
// the topic's own, the defaults of all brokers, and those of this one.
func (v *View) PropertiesVersion(t *Topic, node int32) uint64 {
	version := t.ConfigVersion
	for _, id := range []int32{ClusterDefault, node} {
		if c := v.brokerConfigs[id]; c != nil {
			version += c.Version
		}
	}
	return version
}

// PartitionOf finds a partition by its id, nil if there is none.
func (v *View) PartitionOf(id record.PartitionID) *Partition {
	t := v.topics[id.Topic]
	if t == nil || id.Partition < 0 || int(id.Partition) >= len(t.Partitions) {
		return nil
	}
	return &t.Partitions[id.Partition]
}

// Moving returns the partitions that are moving, by topic name and number.
func (v *View) Moving() []record.PartitionID {
	if v.moves == 0 {
		return nil
	}
	var out []record.PartitionID
	for _, t := range v.Topics() {
		for i := range t.Partitions {
			if t.Partitions[i].Move != nil {
				out = append(out, record.PartitionID{Topic: t.ID, Partition: int32(i)})
			}
		}
	}
	return out
}

type brokerConfig struct {
	Props   map[string]string `cbor:"1,keyasint"`
	Version uint64            `cbor:"2,keyasint,omitempty"`
}
