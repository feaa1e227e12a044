package cluster

import (
	"fmt"

	"tidewater/internal/record"
)

// RegisterBroker adds a broker or updates its registration. The result is the *Broker.
type RegisterBroker struct {
	Registration Registration `cbor:"1,keyasint,omitempty"`
	// ReplaceDisk: the node has another data directory than before, and the
	// old one is not coming back.
	ReplaceDisk bool `cbor:"2,keyasint,omitempty"`
}

func (r *RegisterBroker) kind() uint64 { return kindRegisterBroker }

func (r *RegisterBroker) apply(s *state) (any, error) {
	g := &r.Registration
	b := &Broker{}
	old := s.v.brokers[g.ID]
	if old != nil {
		*b = *old
	}
	if err := r.refused(s, old); err != nil {
		return nil, err
	}
	if old == nil || old.Disk != g.Disk {
		// A new replica id for a new disk: the old one may have voted.
		b.Controller, b.ReplicaFloor = s.v.nextControllerID, s.v.nextReplicaID
		s.v.nextControllerID++
		sessionTable.remove(s, g.ID)
	}
	if old == nil || old.Boot != g.Boot || old.BootCount == 0 {
		b.BootCount++
	}
	b.ID, b.Boot, b.Rack, b.Listeners = g.ID, g.Boot, g.Rack, g.Listeners
	b.Disk, b.RPCAddr, b.Session = g.Disk, g.RPCAddr, g.Session
	b.FeatureMin, b.FeatureMax, b.Build, b.Defaults = g.FeatureMin, g.FeatureMax, g.Build, g.Defaults
	// Without a listener it has been let in and does not serve yet.
	b.Offline, b.OfflineSinceMs = len(g.Listeners) == 0, 0
	brokerTable.put(s, g.ID, b)
	return b, nil
}

// refused returns an error for a broker that is not the one with this node id, or whose build is
// too old or too new for the cluster.
func (r *RegisterBroker) refused(s *state, old *Broker) error {
	g := &r.Registration
	if err := canWork(s.v.featureLevel, g.FeatureMin, g.FeatureMax); err != nil {
		return err
	}
	if old == nil {
		return nil
	}
	if old.Disk != g.Disk && !r.ReplaceDisk {
		return fmt.Errorf("%w: node id %d belongs to the data directory with disk id %x, this one has %x: give this broker another "+
			"--node-id, or, if it took that directory's place, empty this one and start again", ErrFenced, g.ID, old.Disk, g.Disk)
	}
	if old.Disk == g.Disk && g.Session < old.Session {
		return fmt.Errorf("%w: this data directory of node %d was started %d times, the cluster has seen %d: it is an older copy, "+
			"and what was promised since is missing; empty it and start again", ErrFenced, g.ID, g.Session, old.Session)
	}
	return nil
}

// SetLiveness marks brokers as offline since NowMs, or as online.
type SetLiveness struct {
	NowMs   int64   `cbor:"1,keyasint,omitempty"` // milliseconds since the Unix epoch, by the leader's clock
	Offline []int32 `cbor:"2,keyasint,omitempty"`
	Online  []int32 `cbor:"3,keyasint,omitempty"`
}

func (r *SetLiveness) kind() uint64 { return kindSetLiveness }

func (r *SetLiveness) apply(s *state) (any, error) {
	set := func(id int32, offline bool, sinceMs int64) {
		if old := s.v.brokers[id]; old != nil {
			b := *old
			b.Offline, b.OfflineSinceMs = offline, sinceMs
			brokerTable.put(s, id, &b)
		}
	}
	for _, id := range r.Offline {
		set(id, true, r.NowMs)
	}
	for _, id := range r.Online {
		set(id, false, 0)
	}
	return nil, nil
}

// SetBrokerConfigs replaces a broker's dynamic properties if their version is still Expected.
type SetBrokerConfigs struct {
	Node     int32             `cbor:"1,keyasint,omitempty"` // or ClusterDefault
	Expected uint64            `cbor:"2,keyasint,omitempty"`
	Props    map[string]string `cbor:"3,keyasint"`
}

func (r *SetBrokerConfigs) kind() uint64 { return kindSetBrokerConfigs }

func (r *SetBrokerConfigs) apply(s *state) (any, error) {
	if r.Node != ClusterDefault && s.v.brokers[r.Node] == nil {
		return nil, fmt.Errorf("%w: %d", ErrUnknownBroker, r.Node)
	}
	version := uint64(0)
	if old := s.v.brokerConfigs[r.Node]; old != nil {
		version = old.Version
	}
	if version != r.Expected {
		return nil, fmt.Errorf("%w: properties of broker %d", ErrConflict, r.Node)
	}
	brokerConfigTable.put(s, r.Node, &brokerConfig{Props: r.Props, Version: version + 1})
	return nil, nil
}

// ReportLeaders records leaders. It ignores reports that are older than what is known, or about
// deleted partitions.
type ReportLeaders struct {
	Reports []LeaderReport `cbor:"1,keyasint,omitempty"`
}

func (r *ReportLeaders) kind() uint64 { return kindReportLeaders }

// apply copies each topic once, even if all ten thousand of its partitions are reported.
func (r *ReportLeaders) apply(s *state) (any, error) {
	changed := map[record.TopicID]*Topic{}
	var order []*Topic
	for _, l := range r.Reports {
		t, copied := changed[l.Partition.Topic]
		if !copied {
			t = s.v.topics[l.Partition.Topic]
		}
		n := l.Partition.Partition
		if t == nil || n < 0 || int(n) >= len(t.Partitions) {
			continue
		}
		if p := &t.Partitions[n]; l.Epoch < p.LeaderEpoch || l.Epoch == p.LeaderEpoch && p.Leader != NoLeader {
			continue
		}
		if !copied {
			t = t.copied()
			changed[t.ID] = t
			order = append(order, t)
		}
		t.Partitions[n].Leader, t.Partitions[n].LeaderEpoch = l.Leader, l.Epoch
	}
	for _, t := range order {
		s.putTopic(t.ID, t)
	}
	return nil, nil
}

// copied returns a copy of a topic whose partitions may be changed. Replicas are shared.
func (t *Topic) copied() *Topic {
	n := *t
	n.Partitions = append([]Partition(nil), t.Partitions...)
	return &n
}
