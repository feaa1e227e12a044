package cluster

import (
	"context"
	"slices"
)

// The leader of the controller can have two troubles. If its disk is full, it cannot change the
// cluster. If it cannot reach the bucket, a restore lacks what is created from then on. Either is a
// reason to transfer the leadership, but only to a broker that does better in every way:
//
//	leader                 transfers to a broker
//	────────────────────   ─────────────────────────────────
//	disk full              with space that reaches the bucket
//	bucket out of reach    with space that reaches the bucket
//	both                   with one trouble or none
//
// So each transfer ends a trouble and begins none. Otherwise two brokers with different troubles
// would pass the leadership back and forth.

// leaderHealth is what keeps a broker from doing all the work of the controller's leader.
type leaderHealth struct{ full, cutOff bool }

// lessThan reports whether t is a part of u, but not all of it.
func (t leaderHealth) lessThan(u leaderHealth) bool {
	return t != u && (!t.full || u.full) && (!t.cutOff || u.cutOff)
}

// controllerHeir returns the voter that should replace a leader of the controller with the given
// trouble, or 0 if the leader should stay. The fewest troubles count first, then the longest log.
func controllerHeir(v *View, m Members, leader leaderHealth, of func(node int32) leaderHealth) uint64 {
	var best leaderHealth
	var fit []uint64
	for _, b := range v.Brokers() {
		t := of(b.ID)
		if !slices.Contains(m.Voters, b.Controller) || !upToDate(m, b.Controller) || b.Maintenance || b.Draining || !t.lessThan(leader) {
			continue
		}
		switch {
		case len(fit) == 0 || t.lessThan(best):
			best, fit = t, []uint64{b.Controller}
		case t == best:
			fit = append(fit, b.Controller)
		}
	}
	return fittestVoter(m, fit)
}

// Cede transfers the leadership of the controller, if this broker has it and another one can do
// more of its work. cutOff says that this broker cannot reach the bucket.
func (c *Controller) Cede(ctx context.Context, cutOff bool) error {
	return c.cede(ctx, c.spacesFor(ctx), cutOff)
}

func (c *Controller) cede(ctx context.Context, s spaceReports, cutOff bool) error {
	reach := []int32(nil)
	if c.cfg.ReachBucket != nil {
		reach = c.cfg.ReachBucket(ctx)
	}
	of := func(node int32) leaderHealth {
		return leaderHealth{full: s.rank(node, GroupID()) == int(SpaceFull), cutOff: !slices.Contains(reach, node)}
	}
	own := of(c.cfg.Node)
	own.cutOff = own.cutOff || cutOff
	return c.cfg.Raft.Do(func(p Proposer) {
		if _, ok := p.Leading(); !ok {
			return
		}
		if to := controllerHeir(c.View(), p.Members(), own, of); to != 0 {
			c.cfg.Log.Warn("transferring controller leadership to a broker that can do its work",
				"replica", to, "disk_full", own.full, "bucket_out_of_reach", own.cutOff)
			p.Transfer(to)
		}
	})
}
