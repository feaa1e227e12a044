package cluster

import (
	"fmt"

	"tidewater/internal/record"
	"tidewater/security/auth"
)

// Restore brings a part of an older metadata snapshot into a cluster that was bootstrapped with
// Restoring. It leaves existing entities as they are, so an interrupted restore can simply run
// again.
type Restore struct {
	// Topics keep their id, name, properties, time of creation and leader epochs. Their replicas name
	// the new brokers; the replica ids are still 0.
	Topics         []*Topic          `cbor:"1,keyasint,omitempty"`
	Deletions      []*Deletion       `cbor:"2,keyasint,omitempty"`
	KeptTables     []*KeptTable      `cbor:"3,keyasint,omitempty"`
	ClusterConfigs map[string]string `cbor:"4,keyasint"` // for ClusterDefault; empty leaves them
	// The counters are raised to at least these values.
	ProducerIDFloor int64  `cbor:"5,keyasint,omitempty"`
	ReplicaIDFloor  uint64 `cbor:"6,keyasint,omitempty"`
	// Credentials, ACLs, quotas and resources are not changed.
	Credentials []*UserCredential `cbor:"7,keyasint,omitempty"`
	ACLs        []auth.ACL        `cbor:"8,keyasint,omitempty"`
	Quotas      []QuotaChange     `cbor:"9,keyasint,omitempty"`
	Resources   []ResourceConfig  `cbor:"10,keyasint,omitempty"`
	// Secret is that of the lost cluster; empty if the snapshot had none that could be decrypted.
	Secret []byte `cbor:"11,keyasint,omitempty"`
	// EpochFloor is above the leader epochs of all earlier incarnations. Goals are those of Topics.
	EpochFloor record.LeaderEpoch `cbor:"12,keyasint,omitempty"`
	Goals      []Goal             `cbor:"13,keyasint,omitempty"`
	// Final: the restore is complete.
	Final bool `cbor:"14,keyasint,omitempty"`
}

func (r *Restore) kind() uint64 { return kindRestore }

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
		brokerConfigTable.put(s, ClusterDefault, &brokerConfig{Props: r.ClusterConfigs, Version: 1})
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
