package replicas

import (
	"context"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/partition"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/record"
)

// settledTimeout bounds what one pass of compaction waits for other brokers.
const settledTimeout = 5 * time.Second

// settledEverywhere returns the offset below which no replica of a partition has a record that a
// tombstone deletes. Only there may compaction remove tombstones: on a replica that still has such
// a record, the record would come back to life.
func (ps *Set) settledEverywhere(ctx context.Context, p *partition.Partition) record.Offset {
	return ps.lowestOfReplicas(ctx, p, (*partition.Partition).Settled, rpc.Settled)
}

// trimmedEverywhere returns the offset below which no replica of a partition has a record on its
// disk. Only there may compaction remove tombstones from the bucket.
func (ps *Set) trimmedEverywhere(ctx context.Context, p *partition.Partition) record.Offset {
	return ps.lowestOfReplicas(ctx, p, (*partition.Partition).Trimmed, rpc.Trimmed)
}

// offsetCall asks another broker for an offset of its replica.
type offsetCall = rpc.Call[rpc.Replica, record.Offset]

// lowestOfReplicas returns the lowest answer of all replicas of a partition, 0 if one does not
// answer. own answers for this broker.
//
// Each replica's broker is asked. The members must be the same before and after that: a new member
// may meanwhile have copied segments with records that the others have removed since.
func (ps *Set) lowestOfReplicas(ctx context.Context, p *partition.Partition, own func(*partition.Partition) record.Offset, call offsetCall) record.Offset {
	ctx, stop := context.WithTimeout(ctx, settledTimeout)
	defer stop()
	members := func(v *cluster.View) []cluster.Replica {
		if of := v.PartitionOf(p.ID()); of != nil && of.Move == nil {
			return of.Replicas
		}
		return nil
	}
	replicas, at := members(ps.view()), own(p)
	for _, r := range replicas {
		if r.Node != ps.cfg.Node {
			at = min(at, ps.askReplica(ctx, call, r, p.ID()))
		}
	}
	v := ps.view()
	if ps.cfg.Network != nil {
		var err error
		if v, err = ps.cfg.Controller.Fresh(ctx); err != nil {
			return 0
		}
	}
	if len(replicas) == 0 || !slices.Equal(replicas, members(v)) {
		return 0
	}
	return at
}

// askReplica asks the broker of a replica. It returns 0 if there is no answer.
func (ps *Set) askReplica(ctx context.Context, call offsetCall, r cluster.Replica, id record.PartitionID) record.Offset {
	if !ps.up(r.Node) {
		return 0
	}
	at, err := call.Ask(ctx, ps.cfg.Network, r.Node, rpc.Replica{Partition: id, Number: r.ID})
	if err != nil {
		ps.cfg.Log.Debug("a broker does not tell how far its replica is compacted", "peer", r.Node, "error", err)
		return 0
	}
	return at
}

// Settled answers rpc.Settled.
func (ps *Set) Settled(_ context.Context, _ int32, r rpc.Replica) (record.Offset, error) {
	if h, err := ps.Get(r.Partition); err == nil && h.ReplicaID == r.Number {
		return h.Settled(), nil
	}
	return 0, nil
}

// AnswerTrimmed answers rpc.Trimmed.
func (ps *Set) AnswerTrimmed(_ context.Context, _ int32, r rpc.Replica) (record.Offset, error) {
	if h, err := ps.Get(r.Partition); err == nil && h.ReplicaID == r.Number {
		return h.Trimmed(), nil
	}
	return 0, nil
}
