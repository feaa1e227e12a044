package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/record"
)

// A move changes the replicas of a partition. Two logs take part: that of the controller
// (Partition.Move), and that of the partition's own Raft group. The controller's leader drives the
// move, one step at a time. This is a move from brokers A, B, C to A, B, D:
//
//	controller's record             members of the partition's group       step
//	──────────────────────────────  ─────────────────────────────────────  ─────────────────────────────────
//	Adding D, Removing C            voters A B C                           add D as a learner
//	                                voters A B C, learner D                wait until D has caught up
//	… and Joining: no way back      voters A B C, learner D                joint change: D votes, C leaves
//	                                voters A B D                           done
//	replicas A B D, no Move
//
// If C leads, the joint change leaves it in the group. C then transfers its leadership, and the new
// leader removes it.
//
// The steps are not stored. Each round derives the next one from the group's actual members. So a
// new leader of the controller continues where the last one stopped, and a step that is lost or
// repeated does no harm.

// moveStep is the next step of a move. The zero value means wait.
type moveStep struct {
	joining  bool // record that the joint change may begin, which rules out taking the move back
	done     bool // record that the group has its new members
	changes  []raftpb.ConfChangeSingle
	transfer uint64 // the replica that gets the leadership
}

// nextStep returns the next step of a moving partition, given the status of its group from the
// group's leader. gone reports whether a replica is lost for good.
func nextStep(p *Partition, s *GroupStatus, gone func(Replica) bool) moveStep {
	m := &s.Members
	// During a joint change, wait: Raft leaves the joint configuration by itself.
	if !s.Leading || p.Move == nil || len(m.Outgoing) > 0 {
		return moveStep{}
	}
	// Compare the members with the target. add: unknown to the group. join: learners that must vote.
	// leave: members that are not in the target, except the leader, which must first transfer its
	// leadership.
	target := idsOf(p.Target())
	isMember := func(id uint64) bool { return slices.Contains(m.Voters, id) || slices.Contains(m.Learners, id) }
	var add, join, leave []raftpb.ConfChangeSingle
	ready := true
	for _, r := range with(p.Replicas, p.Move.Adding) {
		id := r.ID
		switch {
		case !isMember(id):
			add = append(add, raftpb.ConfChangeSingle{Type: raftpb.ConfChangeAddLearnerNode, NodeID: id})
		case !slices.Contains(m.Voters, id):
			join = append(join, raftpb.ConfChangeSingle{Type: raftpb.ConfChangeAddNode, NodeID: id})
			// A learner gets its vote when it has nearly the whole log. If it is lost for good after the
			// point of no return, it gets its vote anyway: the move must end before a repair can replace the
			// replica.
			ready = ready && (closeBehind(s, id) || p.Move.Joining && gone(r))
		}
	}
	for _, id := range slices.Concat(m.Voters, m.Learners) {
		if !slices.Contains(target, id) && id != s.Replica {
			leave = append(leave, raftpb.ConfChangeSingle{Type: raftpb.ConfChangeRemoveNode, NodeID: id})
		}
	}
	switch {
	case len(add) > 0:
		return moveStep{changes: add}
	case !ready || !majorityActive(m, target):
		// The joint change needs a majority of the new members too. Without one, the group would stop.
		return moveStep{}
	case !p.Move.Joining:
		// Record this before the group changes. Otherwise an operator could take the move back while the
		// group already removes the replicas to which it would return.
		return moveStep{joining: true}
	case len(join)+len(leave) > 0:
		return moveStep{changes: slices.Concat(join, leave)}
	case !slices.Contains(target, s.Replica):
		return moveStep{transfer: heir(s, target)}
	}
	return moveStep{done: true}
}

// heir returns the first of ids to which a leader can transfer its leadership at once, or 0 if
// there is none.
func heir(s *GroupStatus, ids []uint64) uint64 {
	for _, id := range ids {
		if slices.Contains(s.Members.Voters, id) && closeBehind(s, id) {
			return id
		}
	}
	return 0
}

// majorityActive reports whether a majority of ids answers the leader.
func majorityActive(m *Members, ids []uint64) bool {
	n := 0
	for _, r := range m.Replicas {
		if r.Active && slices.Contains(ids, r.Replica) {
			n++
		}
	}
	return n > len(ids)/2
}

// statusesMax bounds the partitions in one call. The answer has some hundred bytes for each.
const statusesMax = 1_000

// moves carries out the next step of every move, with one call to each broker that leads moving
// partitions.
func (d *leaderTasks) moves(ctx context.Context, now time.Time) error {
	v := d.c.View()
	if v.moves == 0 || d.c.cfg.Groups == nil {
		return nil
	}
	byLeader := map[int32][]record.PartitionID{}
	for _, id := range v.Moving() {
		if leader := v.PartitionOf(id).Leader; leader != NoLeader && len(byLeader[leader]) < statusesMax {
			byLeader[leader] = append(byLeader[leader], id)
		}
	}
	var errs []error
	for _, b := range v.Brokers() {
		if ids := byLeader[b.ID]; len(ids) > 0 && !b.Offline {
			errs = append(errs, d.moveOn(ctx, v, now, b.ID, ids))
		}
	}
	return errors.Join(errs...)
}

// moveOn gets the status of moving groups from the broker that leads them, and carries out their
// next steps.
func (d *leaderTasks) moveOn(ctx context.Context, v *View, now time.Time, node int32, ids []record.PartitionID) error {
	statuses, err := d.c.statuses(ctx, node, ids)
	if err != nil {
		return fmt.Errorf("ask for moving partitions: %w", err)
	}
	b := balancer{v: v, now: now, repairAfter: d.c.cfg.RepairAfter}
	var ops []GroupOp
	for i := range statuses {
		s := &statuses[i]
		p := v.PartitionOf(s.Partition)
		if p == nil || p.Move == nil {
			continue
		}
		step := nextStep(p, s, b.gone)
		if step.joining || step.done {
			// The command names the move's replicas, so that it never applies to a later move of the
			// partition. Then it returns ErrConflict, and the next round looks again.
			cmd := &StepMove{Partition: s.Partition, Adding: p.Move.Adding, Removing: p.Move.Removing, Done: step.done}
			if err := d.propose(ctx, cmd); err != nil && !errors.Is(err, ErrConflict) {
				return fmt.Errorf("step move of partition %s: %w", s.Partition, err)
			}
		}
		if len(step.changes) > 0 || step.transfer != 0 {
			// The step was derived from this leader's view. With its term, a later leader refuses it.
			ops = append(ops, GroupOp{Partition: s.Partition, Term: s.Term, Changes: step.changes, Transfer: step.transfer})
		}
	}
	if len(ops) == 0 {
		return nil
	}
	refused, err := d.c.changeGroups(ctx, node, ops)
	if err != nil {
		return fmt.Errorf("change members of moving partitions: %w", err)
	}
	for i, err := range refused {
		if err != nil {
			d.c.cfg.Log.Debug("partition's members are not changed now", "partition", ops[i].Partition.String(), "error", err)
		}
	}
	return nil
}
