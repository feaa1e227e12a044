package failover

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"time"

	"tidewater/broker/bucket"
	"tidewater/broker/cluster"
	"tidewater/broker/membership"
	"tidewater/internal/record"
	"tidewater/recovery/offline"
)

const (
	// SpreadEvery is the pause between two checks whether a promoted cluster can get more replicas.
	SpreadEvery = 250 * time.Millisecond
	// SpreadFor is for how long after the promote that is checked. Later moves would surprise an
	// operator, and undo the replication factors that were set since.
	SpreadFor = 24 * time.Hour
	// spreadMovesMax limits the moves under way. They copy almost nothing: the bucket has the logs.
	spreadMovesMax = 256
	// replicasDefault is how many replicas a topic has if no setting says.
	replicasDefault = 3
)

// ClusterExpansion lets the other brokers of a promoted read replica join the promoted one, and
// gives them replicas. It ends after SpreadFor at the latest. After a crash, the next start
// continues.
type ClusterExpansion struct {
	Promotion *offline.Promotion // as it is in DataDir
	DataDir   string
	Member    *membership.Member
	Bucket    *bucket.Bucket
	// ReplicationFactor is the default of the broker's settings, 0 for none.
	ReplicationFactor int16
	Log               *slog.Logger

	published bool          // the bucket tells the other brokers where to join
	idle      *cluster.View // the newest view in which no move could begin
}

// Step begins the moves that are possible, and reports whether it need not be called again.
func (g *ClusterExpansion) Step(ctx context.Context) (ended bool, _ error) {
	p, controller := g.Promotion, g.Member.Controller
	if !g.published {
		join := offline.Join{Replica: p.Replica, Addr: g.Member.Addr(), Report: p.Report}
		if err := join.Publish(ctx, g.Bucket.Store(), g.Bucket.Layout()); err != nil {
			return false, err
		}
		g.published = true
	}
	v, late := controller.View(), time.Since(p.Report.Promoted) > SpreadFor
	if p.Spread || v == g.idle && !late {
		return p.Spread, nil
	}
	internal := min(p.Report.Brokers, replicasDefault)
	want := internal
	if g.ReplicationFactor > 0 {
		want = min(p.Report.Brokers, int(g.ReplicationFactor))
	}
	switch moves, done := PlanSpread(v, want, internal, p.Report.Promoted); {
	case done:
		g.Log.Info("the brokers of the promoted read replica have joined", "replicas", want)
	case late:
		g.Log.Warn("some partitions still lack replicas after the promote; when all brokers have joined, run 'tidewater partition replicas N --all'",
			"replicas", want, "brokers", len(v.Brokers()), "promoted", p.Report.Promoted)
	case len(moves) == 0:
		g.idle = v
		return false, nil
	default:
		errs, err := controller.AlterReassignments(ctx, moves)
		return false, errors.Join(append(errs, err)...)
	}
	saved := *p
	saved.Spread = true
	err := saved.Save(g.DataDir)
	return err == nil, err
}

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
