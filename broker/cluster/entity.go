package cluster

import (
	"encoding/binary"
	"fmt"

	"tidewater/internal/record"
	"tidewater/internal/wire"
)

// The values of the controller's store and of the metadata snapshot, one per
// key; docs/formats/controller.md. Each value begins with its version, the
// lowest that holds it, so that all replicas store the same bytes; versions from
// 1 to entityVersion are read.
const entityVersionLeast = 2

// entity reads the version that a value begins with.
func (c *cursor) entity() {
	if c.version = c.Uint8(); c.Err() == nil && (c.version < 1 || c.version > entityVersion) {
		c.Fail(fmt.Sprintf("value has version %d, this build reads %d", c.version, entityVersion))
	}
}

var metaValue = single{
	about:  about{letter: 'm', title: "counters"},
	clear:  func(v *View) { v.nextReplicaID, v.nextControllerID = 1, 1 },
	isSet:  func(*View) bool { return true },
	encode: func(v *View) []byte { return appendMeta([]byte{entityVersionLeast}, v) },
	decode: (*View).decodeMeta,
}

func appendMeta(b []byte, v *View) []byte {
	b = append(b, v.identity.ClusterID[:]...)
	b = binary.AppendUvarint(b, v.identity.Incarnation)
	b = binary.AppendUvarint(b, uint64(v.applied))
	b = binary.AppendUvarint(b, v.term)
	b = binary.AppendUvarint(b, uint64(v.featureLevel))
	b = binary.AppendVarint(b, v.nextProducerID)
	b = binary.AppendUvarint(b, v.nextReplicaID)
	b = wire.AppendBool(b, v.restoring)
	return binary.AppendUvarint(b, v.nextControllerID)
}

func (v *View) decodeMeta(c *cursor) {
	v.identity.ClusterID = c.ID()
	v.identity.Incarnation = c.uvarint()
	v.applied = record.Index(c.uvarint())
	v.term = c.uvarint()
	level := c.uvarint()
	if v.featureLevel = uint32(level); uint64(v.featureLevel) != level {
		c.Fail("feature level is over 32 bits")
	}
	v.nextProducerID = c.varint()
	v.nextReplicaID = c.uvarint()
	v.restoring = c.bool()
	if v.nextControllerID = 2; c.version >= 2 { // before, there were clusters of one
		v.nextControllerID = c.uvarint()
	}
	if v.nextProducerID < 0 {
		c.Fail("next producer id is negative")
	}
}

var brokerTable = table[int32, *Broker]{
	about:     about{letter: 'b', title: "brokers"},
	rows:      func(v *View) *map[int32]*Broker { return &v.brokers },
	key:       nodeKeys,
	versionOf: brokerVersion,
	codec:     withKey(appendBroker, decodeBroker, func(b *Broker) int32 { return b.ID }),
}

func brokerVersion(b *Broker) byte {
	switch {
	case len(b.Defaults) > 0:
		return successionVersion
	case b.Build != "":
		return 3
	}
	return entityVersionLeast
}

func appendBroker(b []byte, r *Broker) []byte {
	b = binary.AppendVarint(b, int64(r.ID))
	b = append(b, r.Boot[:]...)
	b = binary.AppendUvarint(b, r.BootCount)
	b = wire.AppendBytes(b, r.Rack)
	b = appendList(b, r.Listeners, appendListener)
	b = append(b, r.Disk[:]...)
	b = wire.AppendBytes(b, r.RPCAddr)
	for _, n := range []uint64{r.Session, r.Controller, r.ReplicaFloor, uint64(r.FeatureMin), uint64(r.FeatureMax)} {
		b = binary.AppendUvarint(b, n)
	}
	b = binary.AppendVarint(b, r.OfflineSinceMs)
	if b = wire.AppendBool(wire.AppendBool(wire.AppendBool(b, r.Offline), r.Maintenance), r.Draining); brokerVersion(r) >= 3 {
		b = wire.AppendBytes(b, r.Build)
	}
	if brokerVersion(r) >= successionVersion {
		b = appendProps(b, r.Defaults)
	}
	return b
}

func decodeBroker(c *cursor) *Broker {
	b := &Broker{ID: c.int32(), Boot: c.ID(), BootCount: c.uvarint(), Rack: c.string(), Listeners: list(c, decodeListener)}
	if c.version < 2 {
		// It was a cluster of one, whose controller has replica 1.
		b.Controller, b.FeatureMin, b.FeatureMax = 1, 1, 1
		return b
	}
	b.Disk, b.RPCAddr = c.ID(), c.string()
	b.Session, b.Controller, b.ReplicaFloor = c.uvarint(), c.uvarint(), c.uvarint()
	b.FeatureMin, b.FeatureMax = c.featureLevel(), c.featureLevel()
	b.OfflineSinceMs = c.varint()
	b.Offline, b.Maintenance, b.Draining = c.bool(), c.bool(), c.bool()
	if c.version >= 3 {
		b.Build = c.string()
	}
	if c.version >= successionVersion {
		b.Defaults = c.props()
	}
	return b
}

func appendListener(b []byte, l Listener) []byte {
	b = wire.AppendBytes(wire.AppendBytes(b, l.Name), l.Host)
	return binary.AppendVarint(b, int64(l.Port))
}

func decodeListener(c *cursor) Listener {
	return Listener{Name: c.string(), Host: c.string(), Port: c.int32()}
}

var topicTable = table[record.TopicID, *Topic]{
	about: about{letter: 't', title: "topics with their partitions and properties"},
	rows:  func(v *View) *map[record.TopicID]*Topic { return &v.topics },
	key:   topicKeys,
	versionOf: func(t *Topic) byte {
		if len(t.cuts()) > 0 {
			return 7
		}
		return entityVersionLeast
	},
	codec: withKey(appendTopic, decodeTopic, func(t *Topic) record.TopicID { return t.ID }),
	loading: func(v *View, c *cursor, t *Topic) {
		if v.names[t.Name] != nil {
			c.Fail("two topics of one name")
		}
		v.names[t.Name] = t
	},
}

func appendTopic(b []byte, t *Topic) []byte {
	b = append(b, t.ID[:]...)
	b = wire.AppendBytes(b, t.Name)
	b = wire.AppendBool(b, t.Internal)
	b = binary.AppendVarint(b, t.CreatedMs)
	b = binary.AppendUvarint(b, t.ConfigVersion)
	b = appendProps(b, t.Configs)
	cuts := t.cuts()
	if b = appendList(b, t.Partitions, appendPartition); len(cuts) > 0 {
		b = appendList(b, cuts, appendCut)
	}
	return b
}

func decodeTopic(c *cursor) *Topic {
	t := &Topic{ID: c.ID(), Name: c.string(), Internal: c.bool(), CreatedMs: c.varint(),
		ConfigVersion: c.uvarint(), Configs: c.props(), Partitions: list(c, decodePartition)}
	t.decodeCuts(c)
	return t
}

func appendPartition(b []byte, p Partition) []byte {
	b = binary.AppendVarint(b, int64(p.Leader))
	b = binary.AppendVarint(b, int64(p.LeaderEpoch))
	b = appendList(b, p.Replicas, func(b []byte, r Replica) []byte {
		return binary.AppendUvarint(binary.AppendVarint(b, int64(r.Node)), r.ID)
	})
	b = wire.AppendBool(b, p.Moved)
	if b = wire.AppendBool(b, p.Move != nil); p.Move == nil {
		return b
	}
	b = appendList(b, p.Move.Adding, binary.AppendUvarint)
	b = appendList(b, p.Move.Removing, binary.AppendUvarint)
	b = appendList(b, p.Move.Before, binary.AppendUvarint)
	return binary.AppendVarint(wire.AppendBool(b, p.Move.Joining), p.Move.StartedMs)
}

func decodePartition(c *cursor) Partition {
	p := Partition{Leader: c.int32(), LeaderEpoch: record.LeaderEpoch(c.int32()),
		Replicas: list(c, func(c *cursor) Replica { return Replica{Node: c.int32(), ID: c.uvarint()} })}
	if c.version < 2 {
		return p
	}
	if p.Moved = c.bool(); c.bool() {
		p.Move = &Move{Adding: list(c, (*cursor).uvarint), Removing: list(c, (*cursor).uvarint),
			Before: list(c, (*cursor).uvarint), Joining: c.bool(), StartedMs: c.varint()}
	}
	return p
}

var brokerConfigTable = table[int32, *brokerConfig]{
	about:   about{letter: 'c', title: "properties of brokers"},
	rows:    func(v *View) *map[int32]*brokerConfig { return &v.brokerConfigs },
	key:     nodeKeys,
	version: entityVersionLeast,
	codec:   codec[int32, *brokerConfig]{appendBrokerConfig, decodeBrokerConfig},
}

func appendBrokerConfig(b []byte, node int32, k *brokerConfig) []byte {
	b = binary.AppendVarint(b, int64(node))
	b = binary.AppendUvarint(b, k.version)
	return appendProps(b, k.props)
}

func decodeBrokerConfig(c *cursor) (int32, *brokerConfig) {
	node := c.int32()
	return node, &brokerConfig{version: c.uvarint(), props: c.props()}
}
