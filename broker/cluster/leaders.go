package cluster

import (
	"context"
	"fmt"
	"slices"
	"time"

	"tidewater/internal/record"
)

// leaderMove asks the leader of a partition to transfer its leadership to the first of some
// replicas that is in sync.
type leaderMove struct {
	partition record.PartitionID
	from      int32
	to        []uint64
}

// eligible reports whether a replica can become leader: it will stay, its broker answers and is not
// in maintenance, and the broker has the replica's disk.
func (v *View) eligible(p *Partition, r Replica) bool {
	b := v.brokers[r.Node]
	joining := p.Move != nil && slices.Contains(p.Move.Adding, r.ID)
	return b != nil && !b.Offline && !b.Maintenance && !b.Draining && r.ID >= b.ReplicaFloor && !joining
}

// Turns returns the replicas of a partition in the order in which they should become leader: those
// that can, by preference, and then the others.
func (v *View) Turns(p *Partition) []uint64 {
	all := slices.Clone(p.Target())
	slices.SortStableFunc(all, func(a, b Replica) int { return int(flag(!v.eligible(p, a))) - int(flag(!v.eligible(p, b))) })
	return idsOf(all)
}

// planLeaders returns the leaders to move now, at most max: away from brokers in maintenance and
// from full disks, and back to the preferred replicas. skip has the partitions that refused a short
// time ago.
func planLeaders(v *View, s spaceReports, skip func(record.PartitionID) bool, max int) []leaderMove {
	var out []leaderMove
	for _, t := range v.Topics() {
		for i := range t.Partitions {
			p := &t.Partitions[i]
			if len(out) >= max {
				return out
			}
			id := record.PartitionID{Topic: t.ID, Partition: int32(i)}
			leader := v.brokers[p.Leader]
			if leader == nil || leader.Offline || len(p.Replicas) < 2 || skip(id) {
				continue
			}
			if to := s.heirs(v, id, p); len(to) > 0 {
				out = append(out, leaderMove{partition: id, from: p.Leader, to: to})
			}
		}
	}
	return out
}

const (
	// leaderMovesMax limits the transfers in one round. Each stops a partition's producers for some
	// milliseconds.
	leaderMovesMax = 500
	// leaderEvery is the time between rounds. leaderRetry is how long a partition is skipped after its
	// leader could not transfer its leadership.
	leaderEvery = time.Second
	leaderRetry = 10 * time.Second
)

// leaders moves leadership to the preferred replicas, as far as disks have space.
func (d *leaderTasks) leaders(ctx context.Context, now time.Time) error {
	if d.c.cfg.Groups == nil || d.c.cfg.Peers == nil || now.Sub(d.ledAt) < leaderEvery {
		return nil
	}
	d.ledAt = now
	for id, until := range d.refused {
		if now.After(until) {
			delete(d.refused, id)
		}
	}
	plan := planLeaders(d.c.View(), d.spaces, func(id record.PartitionID) bool { _, ok := d.refused[id]; return ok }, leaderMovesMax)
	for i, err := range d.c.handOver(ctx, plan) {
		if full := d.spaces.full(plan[i].from, plan[i].partition); err != nil && !full {
			d.refused[plan[i].partition] = now.Add(leaderRetry)
		} else {
			// The view changes when the new leader reports itself. A partition whose leader has a full disk is
			// tried again soon, because nobody can write to it.
			d.refused[plan[i].partition] = now.Add(leaderEvery)
		}
	}
	return nil
}

// handOver carries out leader moves, with one call for each broker.
func (c *Controller) handOver(ctx context.Context, plan []leaderMove) []error {
	errs := make([]error, len(plan))
	byNode := map[int32][]int{}
	for i, m := range plan {
		byNode[m.from] = append(byNode[m.from], i)
	}
	for _, b := range c.View().Brokers() {
		mine := byNode[b.ID]
		if len(mine) == 0 {
			continue
		}
		got, err := c.handOverAt(ctx, b.ID, plan, mine)
		for k, i := range mine {
			if errs[i] = err; err == nil {
				errs[i] = got[k]
			}
		}
	}
	return errs
}

// handOverAt first asks for the terms, so that a leader that has changed meanwhile is not affected.
func (c *Controller) handOverAt(ctx context.Context, node int32, plan []leaderMove, mine []int) ([]error, error) {
	ids := make([]record.PartitionID, len(mine))
	for k, i := range mine {
		ids[k] = plan[i].partition
	}
	statuses, err := c.statuses(ctx, node, ids)
	if err != nil {
		return nil, err
	}
	if len(statuses) != len(ids) {
		return nil, fmt.Errorf("%w: %d answers about %d groups", ErrFormat, len(statuses), len(ids))
	}
	ops := make([]GroupOp, len(mine))
	for k, i := range mine {
		to := heir(&statuses[k], plan[i].to)
		if to == 0 {
			to = plan[i].to[0] // refused, with the reason
		}
		ops[k] = GroupOp{Partition: ids[k], Term: statuses[k].Term, Transfer: to}
	}
	return c.changeGroups(ctx, node, ops)
}

// ElectLeaders transfers the leadership of partitions to their preferred replicas, and returns
// errors in the order of ids. nil stands for all partitions. Then it returns those that had another
// leader, with their errors.
func (c *Controller) ElectLeaders(ctx context.Context, ids []record.PartitionID) ([]record.PartitionID, []error) {
	v := c.View()
	all := ids == nil
	if all {
		for _, t := range v.Topics() {
			for i := range t.Partitions {
				if first := t.Partitions[i].Target(); len(first) > 0 && first[0].Node != t.Partitions[i].Leader && !t.Followed() {
					ids = append(ids, record.PartitionID{Topic: t.ID, Partition: int32(i)})
				}
			}
		}
	}
	errs := make([]error, len(ids))
	var plan []leaderMove
	var at []int
	s := c.spacesFor(ctx)
	for i, id := range ids {
		m, err := v.election(id, s)
		if errs[i] = err; err == nil {
			plan, at = append(plan, m), append(at, i)
		}
	}
	if c.cfg.Groups == nil {
		return ids, errs
	}
	for k, err := range c.handOver(ctx, plan) {
		if err != nil {
			errs[at[k]] = fmt.Errorf("%w: %w", ErrPreferredNotAvailable, err)
		}
	}
	return ids, errs
}

// election returns the leader move that makes a partition's preferred replica the leader, or why
// that is not possible.
func (v *View) election(id record.PartitionID, s spaceReports) (leaderMove, error) {
	p := v.PartitionOf(id)
	if p == nil {
		return leaderMove{}, fmt.Errorf("%w: partition %s", ErrUnknownTopic, id)
	}
	first := p.Target()[0]
	switch {
	case p.Leader == first.Node, v.Topic(id.Topic).Followed():
		return leaderMove{}, ErrElectionNotNeeded
	case !v.eligible(p, first):
		return leaderMove{}, fmt.Errorf("%w: broker %d is offline, in maintenance or still copying", ErrPreferredNotAvailable, first.Node)
	case s.full(first.Node, id):
		return leaderMove{}, fmt.Errorf("%w: the disk of broker %d is full", ErrPreferredNotAvailable, first.Node)
	case v.brokers[p.Leader] == nil:
		return leaderMove{}, fmt.Errorf("%w: partition %s has no leader that could hand over", ErrPreferredNotAvailable, id)
	}
	return leaderMove{partition: id, from: p.Leader, to: []uint64{first.ID}}, nil
}
