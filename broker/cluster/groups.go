package cluster

import (
	"context"
	"fmt"
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
)

// GroupStatus is the status of a partition's group, as the asked broker sees it.
type GroupStatus struct {
	Partition record.PartitionID `cbor:"1,keyasint"`
	// Leading: this broker leads the group in Term, is ready, and has its members on disk. If it is
	// false, the other fields are empty.
	Leading   bool         `cbor:"2,keyasint,omitempty"`
	Term      uint64       `cbor:"3,keyasint,omitempty"`
	Replica   uint64       `cbor:"4,keyasint,omitempty"` // the leader's own
	Committed record.Index `cbor:"5,keyasint,omitempty"`
	Members   Members      `cbor:"6,keyasint,omitempty"`
}

// GroupOp asks a partition's leader to change the members, or to transfer its leadership.
type GroupOp struct {
	Partition record.PartitionID `cbor:"1,keyasint"`
	// Term is the term of the status on which the op is based. A later leader refuses it.
	Term    uint64                    `cbor:"2,keyasint,omitempty"`
	Changes []raftpb.ConfChangeSingle `cbor:"3,keyasint,omitempty"` // together: several are a joint change
	// Transfer is the replica that should lead, 0 for none.
	Transfer uint64 `cbor:"4,keyasint,omitempty"`
}

// Groups are the groups of the partitions on this broker, which the controller's leader asks about:
// GroupsOn, or simulated ones.
type Groups interface {
	Status(ctx context.Context, ids []record.PartitionID) []GroupStatus
	// Change carries out the ops. Each has an error of its own.
	Change(ctx context.Context, ops []GroupOp) []error
}

// GroupsOn returns the groups on a host.
func GroupsOn(h Host) Groups { return hostGroups{h} }

type hostGroups struct{ host Host }

func (h hostGroups) Status(ctx context.Context, ids []record.PartitionID) []GroupStatus {
	return onLoops(ctx, len(ids), func(i int, err error) GroupStatus { return GroupStatus{Partition: ids[i]} },
		func(i int, done func(GroupStatus)) error {
			return h.host.Do(ids[i], func(g *multiraft.Group) { done(statusOf(g)) })
		})
}

func statusOf(g *multiraft.Group) GroupStatus {
	s := GroupStatus{Partition: g.ID()}
	if l := g.Leadership(); !l.Leading || !l.Ready || !g.Settled() {
		return s
	} else {
		s.Term = l.Term
	}
	s.Leading, s.Replica, s.Committed, s.Members = true, g.Replica(), g.Committed(), membersOf(g)
	return s
}

func (h hostGroups) Change(ctx context.Context, ops []GroupOp) []error {
	return onLoops(ctx, len(ops), func(_ int, err error) error { return err }, func(i int, done func(error)) error {
		return h.host.Do(ops[i].Partition, func(g *multiraft.Group) { change(g, &ops[i], done) })
	})
}

// change runs on the group's loop.
func change(g *multiraft.Group, o *GroupOp, done func(error)) {
	s := statusOf(g)
	switch {
	case !s.Leading || s.Term != o.Term:
		done(fmt.Errorf("%w: partition %s: this broker does not lead it in term %d", multiraft.ErrNotLeader, o.Partition, o.Term))
	case len(o.Changes) > 0:
		_, err := g.ProposeConfChangeV2(raftpb.ConfChangeV2{Changes: o.Changes})
		done(err)
	case !closeBehind(&s, o.Transfer):
		done(fmt.Errorf("%w: partition %s: replica %d is away or behind", multiraft.ErrTransfer, o.Partition, o.Transfer))
	default:
		g.Transfer(o.Transfer, done)
	}
}

// transferLagMax is how many entries a replica may lack when it gets the leadership. Producers wait
// until it has them.
const transferLagMax = 256

// closeBehind reports whether a replica has nearly all committed entries.
func closeBehind(s *GroupStatus, replica uint64) bool {
	return slices.ContainsFunc(s.Members.Replicas, func(m multiraft.Member) bool {
		return m.Replica == replica && m.Active && !m.Copying && m.Match > 0 && m.Match+transferLagMax >= s.Committed
	})
}

// onLoops starts n tasks on shard loops, and collects their results. A task that could not be
// started, or did not finish in time, gets the result of failed.
func onLoops[T any](ctx context.Context, n int, failed func(i int, err error) T, start func(i int, done func(T)) error) []T {
	type answer struct {
		i int
		v T
	}
	ctx, stop := context.WithTimeout(ctx, attemptTimeout)
	defer stop()
	answers := make(chan answer, n) // buffered, so that no loop blocks
	out := make([]T, n)
	waiting := 0
	for i := range n {
		out[i] = failed(i, fmt.Errorf("%w: %w", ErrUnknownOutcome, context.DeadlineExceeded))
		if err := start(i, func(v T) { answers <- answer{i, v} }); err != nil {
			out[i] = failed(i, err)
			continue
		}
		waiting++
	}
	for range waiting {
		select {
		case a := <-answers:
			out[a.i] = a.v
		case <-ctx.Done():
			return out
		}
	}
	return out
}
