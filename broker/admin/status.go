package admin

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/tables"
)

// ClusterStatus answers GET /v1/cluster.
type ClusterStatus struct {
	Cluster     string `json:"cluster"`
	Incarnation uint64 `json:"incarnation"`
	// Asked is the broker that answered: the rest is as it sees it.
	Asked int32 `json:"asked"`
	// Controller is the broker that leads the controller's group, -1 if the
	// one asked knows none: then nothing can be changed.
	Controller int32          `json:"controller"`
	Brokers    []BrokerStatus `json:"brokers"`
	Topics     int            `json:"topics"`
	Partitions int            `json:"partitions"`
	// UnderReplicated have replicas that do not answer, Leaderless are not
	// served, Lost cannot elect a leader before a lost replica is back.
	UnderReplicated int           `json:"under_replicated"`
	Leaderless      int           `json:"leaderless"`
	Lost            int           `json:"lost_majority"`
	Balance         BalanceStatus `json:"balance"`
	FeatureLevel    uint32        `json:"feature_level"`
	// Tables is set on a read replica that serves tables.
	Tables *tables.AgeStatus `json:"tables,omitempty"`
	// Problems are those of all brokers that are up, with what to do.
	Problems []Problem `json:"problems"`
	// OpenPorts are those of all brokers that are up.
	OpenPorts []OpenPort `json:"open_ports"`
	// NotInBucket are the topics whose records a restore would lose, because they are not tiered or
	// their uploads are disabled. It is empty if the cluster writes to no bucket.
	NotInBucket []string `json:"not_in_bucket,omitempty"`
}

// BrokerStatus is one broker of a ClusterStatus.
type BrokerStatus struct {
	ID       int32  `json:"id"`
	Kafka    string `json:"kafka"`
	RPC      string `json:"rpc"`
	Rack     string `json:"rack"`
	Disk     string `json:"disk_id"`
	Build    string `json:"build"`
	State    string `json:"state"` // see stateOf
	Up       bool   `json:"up"`
	Replicas int    `json:"replicas"`
	Led      int    `json:"leaders"` // partitions that it leads
	// OfflineSince is when the controller missed it, null while it does not.
	OfflineSince *time.Time `json:"offline_since"`
}

// BalanceStatus is cluster.Balance.
type BalanceStatus struct {
	Even        bool `json:"even"`
	Enabled     bool `json:"enabled"` // tidewater.balance.enable
	Moves       int  `json:"moves"`
	Waiting     int  `json:"replicas_to_move"`
	ReplicasMin int  `json:"replicas_min"`
	ReplicasMax int  `json:"replicas_max"`
	LedMin      int  `json:"preferred_leaders_min"`
	LedMax      int  `json:"preferred_leaders_max"`
}

// PartitionStatus is one of GET /v1/partitions.
type PartitionStatus struct {
	Topic     string  `json:"topic"`
	Partition int32   `json:"partition"`
	Leader    int32   `json:"leader"`
	Epoch     int32   `json:"leader_epoch"`
	Replicas  []int32 `json:"replicas"`
	Missing   []int32 `json:"missing"`
	Adding    []int32 `json:"adding"`
	Removing  []int32 `json:"removing"`
	Lost      bool    `json:"lost_majority"`
}

// Status returns the state of the cluster, as this broker knows it, with the problems of all
// brokers.
func (c *Cluster) Status(ctx context.Context) *ClusterStatus {
	v := c.Controller.View()
	health := v.Health(c.Observer)
	s := &ClusterStatus{Cluster: cluster.FormatID(v.Identity().ClusterID), Incarnation: v.Identity().Incarnation, Asked: c.Node,
		Controller: c.Controller.Leadership().Leader, Topics: v.TopicCount(), Partitions: len(health), FeatureLevel: v.FeatureLevel()}
	led := map[int32]int{}
	for i := range health {
		h := &health[i]
		led[h.Leader]++
		s.UnderReplicated += count(h.UnderReplicated())
		s.Leaderless += count(h.Leaderless())
		s.Lost += count(h.Lost)
	}
	for _, o := range v.Brokers() {
		s.Brokers = append(s.Brokers, c.broker(v, o, led[o.ID]))
	}
	s.Problems, s.OpenPorts = c.Problems.Cluster(ctx)
	if c.TableAges != nil {
		s.Tables = c.TableAges()
	}
	if c.TopicJobs != nil {
		s.NotInBucket = c.NotInBucket(v)
	}
	l := v.Balance()
	s.Balance = BalanceStatus{Even: l.Even(), Enabled: v.Settings().Balance, Moves: l.Moves, Waiting: l.Waiting,
		ReplicasMin: l.ReplicasMin, ReplicasMax: l.ReplicasMax, LedMin: l.LedMin, LedMax: l.LedMax}
	return s
}

// NotInBucket returns the topics whose records a restore would lose, sorted.
func (c *Cluster) NotInBucket(v *cluster.View) (names []string) {
	for _, t := range v.Topics() {
		if s := c.Controller.Settings(t); !s.Tiered || s.CopyDisabled {
			names = append(names, t.Name)
		}
	}
	slices.Sort(names)
	return names
}

func count(is bool) int {
	if is {
		return 1
	}
	return 0
}

func (c *Cluster) broker(v *cluster.View, o *cluster.Broker, led int) BrokerStatus {
	s := BrokerStatus{ID: o.ID, RPC: o.RPCAddr, Rack: o.Rack, Disk: fmt.Sprintf("%x", o.Disk), Build: o.Build,
		Up: c.Observer.Up(o.ID), Replicas: v.Load(o.ID).Replicas, Led: led}
	if l, ok := o.Listener(cluster.ListenerKafka); ok {
		s.Kafka = fmt.Sprintf("%s:%d", l.Host, l.Port)
	}
	if o.Offline && o.OfflineSinceMs > 0 {
		at := time.UnixMilli(o.OfflineSinceMs).UTC()
		s.OfflineSince = &at
	}
	s.State = stateOf(o, s.Up)
	return s
}

// stateOf is a broker's state in a word: what keeps it from work first.
func stateOf(o *cluster.Broker, up bool) string {
	switch {
	case !up && o.Draining:
		return "offline, decommissioning"
	case !up:
		return "offline"
	case len(o.Listeners) == 0:
		return "starting"
	case o.Draining:
		return "decommissioning"
	case o.Maintenance:
		return "maintenance"
	}
	return "active"
}

// Partitions lists the partitions of a topic, or all.
func (c *Cluster) Partitions(topic string) ([]PartitionStatus, error) {
	v := c.Controller.View()
	if topic != "" && v.TopicByName(topic) == nil {
		return nil, unknownTopic(topic)
	}
	all := v.Health(c.Observer)
	out := make([]PartitionStatus, 0, len(all))
	for i := range all {
		h := &all[i]
		if topic == "" || topic == h.Topic {
			out = append(out, PartitionStatus{Topic: h.Topic, Partition: h.Partition, Leader: h.Leader, Epoch: int32(h.Epoch),
				Replicas: listed(h.Replicas), Missing: listed(h.Missing), Adding: listed(h.Adding), Removing: listed(h.Removing), Lost: h.Lost})
		}
	}
	return out, nil
}

// listed is a list that JSON shows as one when it is empty.
func listed(nodes []int32) []int32 {
	if nodes == nil {
		return []int32{}
	}
	return slices.Clone(nodes)
}
