package cluster

import (
	"maps"

	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

// GroupID is the controller's Raft group: no topic, partition 0.
func GroupID() record.PartitionID { return record.PartitionID{} }

// Names of the internal topics. The first two are in Kafka's own formats.
const (
	ConsumerOffsetsTopic  = "__consumer_offsets"
	TransactionStateTopic = "__transaction_state"
	AuditLogTopic         = "__audit_log"
	TransformCodeTopic    = "__transform_code"
)

// InternalTopic reports whether a topic of this name belongs to the broker
// itself: clients cannot create it or produce to it.
func InternalTopic(name string) bool {
	return name == ConsumerOffsetsTopic || name == TransactionStateTopic || name == AuditLogTopic || name == TransformCodeTopic
}

// NoLeader is the leader of a partition without one.
const NoLeader int32 = -1

// Broker is a broker of the cluster. Values in a View are shared, and must not be changed.
type Broker struct {
	ID int32 `cbor:"1,keyasint,omitempty"`
	// Boot is a random id that the broker chooses at each start. It distinguishes a restart from a
	// repeated registration.
	Boot      [16]byte   `cbor:"2,keyasint"`
	Rack      string     `cbor:"3,keyasint,omitempty"` // empty for none
	Listeners []Listener `cbor:"4,keyasint,omitempty"`
	// BootCount is the number of different boots. The names of tail series contain it.
	BootCount uint64 `cbor:"5,keyasint,omitempty"`

	// Disk is the id of the broker's data directory.
	Disk [16]byte `cbor:"6,keyasint"`
	// RPCAddr is its address for other brokers, empty in a cluster of one broker.
	RPCAddr string `cbor:"7,keyasint,omitempty"`
	// Session counts the starts of the data directory; the broker's
	// connections carry it.
	Session uint64 `cbor:"8,keyasint,omitempty"`
	// Controller is its replica id in the controller's group.
	Controller uint64 `cbor:"9,keyasint,omitempty"`
	// ReplicaFloor: replicas with lower ids were on a disk that this broker no longer has. They have to
	// be replaced, and are never opened.
	ReplicaFloor uint64 `cbor:"10,keyasint,omitempty"`
	// FeatureMin and FeatureMax are the feature levels that its build supports.
	FeatureMin uint32 `cbor:"11,keyasint,omitempty"`
	FeatureMax uint32 `cbor:"12,keyasint,omitempty"`
	// Build is its version.
	Build string `cbor:"13,keyasint,omitempty"`
	// Defaults are the settings of its file that a successor of the cluster needs
	// (kafkaconfig.FileDefaults); nil while it joins the cluster.
	Defaults map[string]string `cbor:"14,keyasint,omitempty"`

	// Offline: it has not answered the controller's leader since OfflineSinceMs (Unix milliseconds). It
	// gets no new replicas.
	Offline        bool  `cbor:"15,keyasint,omitempty"`
	OfflineSinceMs int64 `cbor:"16,keyasint,omitempty"`
	// Maintenance: other replicas lead instead of its own, wherever one can, until an operator ends it.
	// Draining: its replicas move away, so that it can be unregistered.
	Maintenance bool `cbor:"17,keyasint,omitempty"`
	Draining    bool `cbor:"18,keyasint,omitempty"`
}

// Placeable reports whether new replicas may be put on the broker.
func (b *Broker) Placeable() bool { return !b.Offline && !b.Draining }

// Listener returns the broker's listener of the given name.
func (b *Broker) Listener(name string) (Listener, bool) {
	for _, l := range b.Listeners {
		if l.Name == name {
			return l, true
		}
	}
	return Listener{}, false
}

// ListenerKafka is the name of the listener at kafka-addr.
const ListenerKafka = "kafka"

// Listener is an address at which clients or brokers reach a broker.
type Listener struct {
	Name string `cbor:"1,keyasint,omitempty"` // as in the broker's configuration: kafka, internal …
	Host string `cbor:"2,keyasint,omitempty"`
	Port int32  `cbor:"3,keyasint,omitempty"`
}

// Topic is a topic. Values in a View are shared, and must not be changed.
type Topic struct {
	ID         record.TopicID `cbor:"1,keyasint"`
	Name       string         `cbor:"2,keyasint,omitempty"`
	Internal   bool           `cbor:"3,keyasint,omitempty"`
	CreatedMs  int64          `cbor:"4,keyasint,omitempty"` // milliseconds since the Unix epoch
	Partitions []Partition    `cbor:"5,keyasint,omitempty"`
	// Configs are the topic's own properties under their canonical names. For all others, the broker's
	// defaults apply.
	Configs map[string]string `cbor:"6,keyasint"`
	// ConfigVersion rises by one with each change of Configs, and by RaiseConfigVersion.
	ConfigVersion uint64 `cbor:"7,keyasint,omitempty"`
	// Creator is the user for whose limits the topic's table counts. It gives no rights. It is empty
	// if an administrator, an anonymous client or a broker has created the topic.
	Creator string `cbor:"8,keyasint,omitempty"`
}

// OwnSettings returns the settings that follow from the topic's own properties, without the
// defaults of any broker. That is enough for tiering and tables, which have no such defaults.
// It leaves out the policy, the JSON Schema and the partition spec, which can take long to parse:
// use Policy or Controller.Settings.
func (t *Topic) OwnSettings() topicconfig.Settings {
	own := maps.Clone(t.Configs)
	for _, name := range append(topicconfig.PolicyNames(), "tidewater.iceberg.json.schema", "tidewater.iceberg.partition.spec") {
		delete(own, name)
	}
	s, _ := topicconfig.Parse(own) // invalid ones fall back to defaults
	return s
}

// Policy parses the topic's policy.
func (t *Topic) Policy() topicconfig.Policy {
	s, _ := topicconfig.Parse(t.Configs) // as above
	return s.Policy
}

// PolicyHoldsIn reports whether other properties have the topic's policy, or it refuses nothing.
func (t *Topic) PolicyHoldsIn(configs map[string]string) bool {
	own := t.Policy()
	return !own.Refuses() || own.Equal((&Topic{Configs: configs}).Policy())
}

// ReplicationFactor returns the number of replicas of the topic's first partition, after a current
// move.
func (t *Topic) ReplicationFactor() int {
	if len(t.Partitions) == 0 {
		return 0
	}
	return len(t.Partitions[0].Target())
}

// Partition is a partition of a Topic. Its number is its index there.
type Partition struct {
	// Replicas are all replicas, the most preferred first. During a move, those of the target come
	// first, then those that leave.
	Replicas []Replica `cbor:"1,keyasint,omitempty"`
	// Move is the current move, nil for none.
	Move *Move `cbor:"2,keyasint,omitempty"`
	// Moved: a move was started at some time. So the group exists, and replicas may have left it
	// (Joining).
	Moved bool `cbor:"3,keyasint,omitempty"`
	// Leader is the broker that reported last that it leads, NoLeader before the first report.
	// LeaderEpoch is its epoch. Before the first report, the first epoch will be above LeaderEpoch; -1
	// allows any. It never decreases.
	Leader      int32              `cbor:"4,keyasint,omitempty"`
	LeaderEpoch record.LeaderEpoch `cbor:"5,keyasint,omitempty"`
	// Cuts are the ends that the log had after losses, the oldest first. Epochs and offsets increase.
	Cuts []LogCut `cbor:"6,keyasint,omitempty"`
}

// Replica is a replica of a partition: its Raft id and its broker. The id is never used again, for
// any partition.
type Replica struct {
	_    struct{} `cbor:",toarray"` // a partition may have several, so their fields have no keys
	Node int32
	ID   uint64
}

// Identity identifies a cluster and its incarnation.
type Identity struct {
	ClusterID   [16]byte `cbor:"1,keyasint"`
	Incarnation uint64   `cbor:"2,keyasint,omitempty"`
}

// FormatID returns a cluster id in the form that clients and people see.
func FormatID(id [16]byte) string { return record.TopicID(id).String() }

// ParseID reads what FormatID returned.
func ParseID(s string) ([16]byte, error) {
	id, err := record.ParseTopicID(s)
	return id, err
}
