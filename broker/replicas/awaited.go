package replicas

import (
	"context"
	"slices"

	"tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
)

// Awaited returns the brokers whose replicas have synced none of the entries that wait for their
// commit, in order. h must be the leader's replica of p, and its broker can be among them. The
// result is empty if the group does not answer before ctx ends.
func Awaited(ctx context.Context, h *Replica, p *cluster.Partition) []int32 {
	answer := make(chan []int32, 1)
	err := h.on.Host.DoWithin(h.ID(), 0, func(g *multiraft.Group) {
		var nodes []int32
		for _, m := range g.Members() {
			if node, ok := p.NodeOf(m.Replica); ok && m.Voter && m.Match <= g.Committed() {
				nodes = append(nodes, node)
			}
		}
		slices.Sort(nodes)
		answer <- nodes
	})
	if err != nil {
		return nil
	}
	select {
	case nodes := <-answer:
		return nodes
	case <-ctx.Done():
		return nil
	}
}
