package cluster

import (
	"testing"

	"tidewater/internal/record"
)

// A leader that loses its majority steps down, and no other replica reports to the controller. A
// broker without a replica of the partition must not show that old leader.
func TestPartitionWithoutMajorityHasNoLeaderOnAnyBroker(t *testing.T) {
	v := &View{}
	v.brokers = map[int32]*Broker{2: {ID: 2}, 3: {ID: 3}, 4: {ID: 4}}
	topic := &Topic{Name: "t", Partitions: []Partition{{Leader: 2, Replicas: []Replica{{Node: 2, ID: 1}, {Node: 3, ID: 2}, {Node: 4, ID: 3}}}}}
	for _, c := range []struct {
		lastUp int32 // the brokers with higher ids are down
		moving bool
		lost   bool
	}{
		{lastUp: 3},
		{lastUp: 2, lost: true},
		{lastUp: 2, moving: true}, // the group may have dropped the two already
	} {
		if c.moving {
			topic.Partitions[0].Move = &Move{Removing: []uint64{2, 3}}
		}
		h := v.healthOf(topic, 0, Observer{
			Up:     func(node int32) bool { return node <= c.lastUp },
			Leader: func(record.PartitionID) (int32, record.LeaderEpoch, bool) { return 0, 0, false },
		})
		if h.Lost != c.lost || h.Leaderless() != c.lost {
			t.Errorf("%+v: lost is %v, and the leader is %d", c, h.Lost, h.Leader)
		}
	}
}
