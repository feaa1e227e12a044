package partition

import (
	"context"
	"time"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// OnHost runs the groups of partitions on a multiraft.Host.
func OnHost(h *multiraft.Host) Host { return raftHost{h} }

type raftHost struct{ h *multiraft.Host }

func (r raftHost) Do(id record.PartitionID, task func(Group)) error {
	return r.h.Do(id, func(g *multiraft.Group) { task(g) })
}

func (r raftHost) DoWithin(id record.PartitionID, wait time.Duration, task func(Group)) error {
	return r.h.DoWithin(id, wait, func(g *multiraft.Group) { task(g) })
}

func (r raftHost) Unconfirmed(id record.PartitionID) bool { return r.h.Unconfirmed(id) }

func (r raftHost) AwaitMajority(ctx context.Context, id record.PartitionID, a logio.Arrival) bool {
	return r.h.AwaitMajority(ctx, id, a.At, a.Wait)
}

// OnNode runs the groups of partitions on a multiraft.Node, which its caller advances step by step.
func OnNode(n *multiraft.Node) Host { return raftNode{n} }

type raftNode struct{ n *multiraft.Node }

func (r raftNode) Do(id record.PartitionID, task func(Group)) error {
	return r.n.Do(id, func(g *multiraft.Group) { task(g) })
}

// DoWithin does not wait, since there is no room before the caller's next step.
func (r raftNode) DoWithin(id record.PartitionID, _ time.Duration, task func(Group)) error {
	return r.Do(id, task)
}

func (r raftNode) Unconfirmed(id record.PartitionID) bool { return r.n.Unconfirmed(id) }

// AwaitMajority confirms nothing, since an arrival is no time of the Node's clock.
func (r raftNode) AwaitMajority(context.Context, record.PartitionID, logio.Arrival) bool {
	return false
}
