package cluster

import (
	"fmt"

	"tidewater/internal/record"
)

// counters is the stored form of a View's identity and counters.
type counters struct {
	Identity         Identity     `cbor:"1,keyasint,omitempty"`
	Applied          record.Index `cbor:"2,keyasint,omitempty"`
	Term             uint64       `cbor:"3,keyasint,omitempty"`
	FeatureLevel     uint32       `cbor:"4,keyasint,omitempty"`
	NextProducerID   int64        `cbor:"5,keyasint,omitempty"`
	NextReplicaID    uint64       `cbor:"6,keyasint,omitempty"`
	NextControllerID uint64       `cbor:"7,keyasint,omitempty"`
	Restoring        bool         `cbor:"8,keyasint,omitempty"`
}

var metaValue = singletonTable{
	tableInfo: tableInfo{letter: 'm', title: "counters"},
	clear:     func(v *View) { v.nextReplicaID, v.nextControllerID = 1, 1 },
	isSet:     func(*View) bool { return true },
	value: func(v *View) any {
		return counters{v.identity, v.applied, v.term, v.featureLevel, v.nextProducerID, v.nextReplicaID, v.nextControllerID, v.restoring}
	},
	decode: func(v *View, b []byte) error {
		c, err := decode[counters](b)
		if err == nil && c.NextProducerID < 0 {
			return fmt.Errorf("%w: the next producer id is negative", ErrFormat)
		}
		v.identity, v.applied, v.term, v.featureLevel, v.restoring = c.Identity, c.Applied, c.Term, c.FeatureLevel, c.Restoring
		v.nextProducerID, v.nextReplicaID, v.nextControllerID = c.NextProducerID, c.NextReplicaID, c.NextControllerID
		return err
	},
}

var brokerTable = table[int32, *Broker]{
	tableInfo: tableInfo{letter: 'b', title: "brokers"},
	rows:      func(v *View) *map[int32]*Broker { return &v.brokers },
	key:       nodeKeys,
	codec:     withKey(func(b *Broker) int32 { return b.ID }),
}

var topicTable = table[record.TopicID, *Topic]{
	tableInfo: tableInfo{letter: 't', title: "topics with their partitions and properties"},
	rows:      func(v *View) *map[record.TopicID]*Topic { return &v.topics },
	key:       topicKeys,
	codec:     withKey(func(t *Topic) record.TopicID { return t.ID }),
	loading: func(v *View, t *Topic) error {
		if v.names[t.Name] != nil {
			return fmt.Errorf("%w: two topics have the name %s", ErrFormat, t.Name)
		}
		v.names[t.Name] = t
		return nil
	},
}

var brokerConfigTable = table[int32, *brokerConfig]{
	tableInfo: tableInfo{letter: 'c', title: "properties of brokers"},
	rows:      func(v *View) *map[int32]*brokerConfig { return &v.brokerConfigs },
	key:       nodeKeys,
	codec:     asPair[int32, *brokerConfig](),
}
