package failover

import (
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
)

// spreadMovesMax limits the moves under way. They copy almost nothing: the bucket has the logs.
const spreadMovesMax = 256

// PlanSpread returns the next moves that give the partitions of a promoted cluster their replicas,
// as far as brokers have joined: internal for internal topics, and replicas for others. done
// reports that all partitions have that many. Topics that clients created after the time promoted
// keep the replicas that they asked for.
func PlanSpread(v *cluster.View, replicas, internal int, promoted time.Time) (moves []cluster.Reassignment, done bool) {
	brokers := slices.DeleteFunc(v.Brokers(), func(b *cluster.Broker) bool { return !b.Placeable() })
	room, turn := spreadMovesMax-len(v.Moving()), 0
	done = true
	for _, t := range v.Topics() {
		want := replicas
		if t.Internal {
			want = max(replicas, internal)
		} else if t.CreatedMs > promoted.UnixMilli() {
			continue
		}
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if turn++; len(p.Target()) >= want {
				continue
			}
			done = false
			if p.Move != nil || p.Leader == cluster.NoLeader || len(moves) >= room {
				continue
			}
			if target := widen(v, p.Nodes(), brokers, want, turn); len(target) > len(p.Replicas) {
				moves = append(moves, cluster.Reassignment{Partition: record.PartitionID{Topic: t.ID, Partition: int32(i)}, Target: target})
			}
		}
	}
	return moves, done
}

// widen adds brokers to nodes until there are want, first those in other racks. turn varies the
// choice and the preferred leader.
func widen(v *cluster.View, nodes []int32, brokers []*cluster.Broker, want, turn int) []int32 {
	for _, shareRack := range []bool{false, true} {
		for i := range brokers {
			b := brokers[(turn+i)%len(brokers)]
			taken := slices.ContainsFunc(nodes, func(n int32) bool {
				other := v.Broker(n)
				return n == b.ID || !shareRack && b.Rack != "" && other != nil && other.Rack == b.Rack
			})
			if !taken && len(nodes) < want {
				nodes = append(nodes, b.ID)
			}
		}
	}
	first := turn % len(nodes)
	return slices.Concat(nodes[first:], nodes[:first])
}
