package cluster

import (
	"encoding/binary"
	"fmt"

	"tidewater/internal/record"
	"tidewater/internal/wire"
	"tidewater/security/auth"
)

// Restore brings a part of an older metadata snapshot into a cluster that was bootstrapped with
// Restoring. It leaves existing entities as they are, so an interrupted restore can simply run
// again.
type Restore struct {
	// Topics keep their id, name, properties, time of creation and leader epochs. Their replicas name
	// the new brokers; the replica ids are still 0.
	Topics         []*Topic
	Deletions      []*Deletion
	KeptTables     []*KeptTable
	ClusterConfigs map[string]string // for ClusterDefault; empty leaves them
	// The counters are raised to at least these values.
	ProducerIDFloor int64
	ReplicaIDFloor  uint64
	// Credentials, ACLs, quotas and resources are not changed.
	Credentials []*UserCredential
	ACLs        []auth.ACL
	Quotas      []QuotaChange
	Resources   []ResourceConfig
	// Secret is that of the lost cluster; empty if the snapshot had none that could be decrypted.
	Secret []byte
	// EpochFloor is above the leader epochs of all earlier incarnations. Goals are those of Topics.
	EpochFloor record.LeaderEpoch
	Goals      []Goal
	// Final: the restore is complete.
	Final bool
}

func (r *Restore) kind() uint64 { return kindRestore }

func (r *Restore) version() byte {
	switch {
	case r.EpochFloor > 0 || len(r.Goals) > 0:
		return successionVersion
	case len(r.Secret) > 0:
		return 9
	case len(r.Resources) > 0:
		return 6
	case len(r.Quotas) > 0:
		return 5
	case len(r.Credentials)+len(r.ACLs) > 0:
		return 4
	}
	return commandVersionLeast
}

func (r *Restore) appendTo(p []byte) []byte {
	p = appendList(p, r.Topics, func(p []byte, one *Topic) []byte { return topicTable.appendStored(p, one.ID, one) })
	p = appendList(p, r.Deletions, func(p []byte, one *Deletion) []byte { return deletionTable.appendStored(p, one.Topic, one) })
	p = appendList(p, r.KeptTables, func(p []byte, one *KeptTable) []byte { return keptTableTable.appendStored(p, one.Topic, one) })
	p = appendProps(p, r.ClusterConfigs)
	p = binary.AppendVarint(p, r.ProducerIDFloor)
	p = binary.AppendUvarint(p, r.ReplicaIDFloor)
	if p = wire.AppendBool(p, r.Final); r.version() >= 4 {
		p = appendList(appendList(p, r.Credentials, appendCredential), r.ACLs, appendACL)
	}
	if r.version() >= 5 {
		p = appendList(p, r.Quotas, appendQuotaChange)
	}
	if r.version() >= 6 {
		p = appendList(p, r.Resources, appendResource)
	}
	if r.version() >= 9 {
		p = wire.AppendBytes(p, string(r.Secret))
	}
	if r.version() >= successionVersion {
		p = appendList(appendEpoch(p, r.EpochFloor), r.Goals, appendGoal)
	}
	return p
}

func (r *Restore) decode(c *cursor) {
	r.Topics = list(c, versioned(decodeTopic))
	r.Deletions = list(c, versioned(decodeDeletion))
	r.KeptTables = list(c, versioned(decodeKeptTable))
	r.ClusterConfigs = c.props()
	r.ProducerIDFloor, r.ReplicaIDFloor, r.Final = c.varint(), c.uvarint(), c.bool()
	if c.version >= 4 {
		r.Credentials, r.ACLs = list(c, decodeCredential), list(c, decodeACL)
	}
	if c.version >= 5 {
		r.Quotas = list(c, decodeQuotaChange)
	}
	if c.version >= 6 {
		r.Resources = list(c, decodeResource)
	}
	if c.version >= 9 {
		r.Secret = []byte(c.string())
	}
	if c.version >= successionVersion {
		r.EpochFloor, r.Goals = record.LeaderEpoch(c.int32()), list(c, decodeGoal)
	}
}

func appendEpoch(p []byte, e record.LeaderEpoch) []byte { return binary.AppendVarint(p, int64(e)) }

func versioned[T any](decode func(*cursor) T) func(*cursor) T {
	return func(c *cursor) T {
		outer := c.version
		defer func() { c.version = outer }()
		c.entity()
		return decode(c)
	}
}

func (r *Restore) apply(s *state) (any, error) {
	if !s.v.restoring {
		return nil, fmt.Errorf("%w: the cluster is not being restored", ErrInvalidRequest)
	}
	s.v.nextProducerID = max(s.v.nextProducerID, r.ProducerIDFloor)
	s.v.nextReplicaID = max(s.v.nextReplicaID, r.ReplicaIDFloor)
	for _, t := range r.Topics {
		if s.nameFree(t.Name, t.ID) == nil {
			s.putTopic(t.ID, s.adopted(t))
		}
	}
	for _, d := range r.Deletions {
		if s.v.deletions[d.Topic] == nil && s.v.topics[d.Topic] == nil {
			deletionTable.put(s, d.Topic, d)
		}
	}
	for _, k := range r.KeptTables {
		if s.v.keptTables[k.Topic] == nil {
			keptTableTable.put(s, k.Topic, k)
		}
	}
	if len(r.ClusterConfigs) > 0 && s.v.brokerConfigs[ClusterDefault] == nil {
		brokerConfigTable.put(s, ClusterDefault, &brokerConfig{props: r.ClusterConfigs, version: 1})
	}
	for _, u := range r.Credentials {
		credentialTable.put(s, u.key(), u)
	}
	for _, a := range r.ACLs {
		aclTable.put(s, aclKey(a), a)
	}
	for _, q := range r.Quotas {
		s.alterQuota(q)
	}
	for _, one := range r.Resources {
		s.putResource(one.Resource, one.Props)
	}
	if len(r.Secret) > 0 && s.v.secret == nil {
		s.putSecret(r.Secret)
	}
	if r.EpochFloor > s.v.epochFloor {
		s.v.epochFloor = r.EpochFloor
		epochFloorValue.changed(s)
	}
	if r.Final {
		s.v.restoring = false
	}
	return (&SetGoals{r.Goals}).apply(s)
}

// adopted gives a topic of the lost cluster new replicas. The leader epochs stay, so that clients
// never see them go back.
func (s *state) adopted(t *Topic) *Topic {
	n := *t
	n.Partitions = make([]Partition, len(t.Partitions))
	for i, p := range t.Partitions {
		n.Partitions[i] = s.assign([][]int32{p.Nodes()}, p.LeaderEpoch)[0]
		n.Partitions[i].Cuts = p.Cuts
	}
	return &n
}
