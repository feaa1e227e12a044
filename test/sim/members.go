package sim

import (
	"context"
	"slices"
	"strings"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
)

// assignment lists the replica ids that a group should have, indexed by broker id minus 1. Ids are
// never reused: a broker's next id is replicaStep higher.
type assignment []uint64

func (c *cluster) assign() map[record.PartitionID]assignment {
	all := map[record.PartitionID]assignment{}
	for _, id := range c.groupIDs() {
		for _, n := range c.nodes {
			all[id] = append(all[id], uint64(n.id))
		}
	}
	return all
}

// replica returns this broker's assigned replica id in a group.
func (n *node) replica(id record.PartitionID) uint64 { return n.c.assigned[id][n.id-1] }

// origin returns how a replica starts if the journal has no record of it. node.ran stands in for
// the controller, which remembers that the broker has run the replica before.
func (n *node) origin(id record.PartitionID) multiraft.Origin {
	switch r := n.replica(id); {
	case n.ran[id] == r:
		return multiraft.Resuming
	case r >= replicaStep:
		return multiraft.Joining
	}
	return multiraft.Founding
}

// wipeDisk restarts a broker with empty disks. The broker must not respond under its old replica
// ids, and gets new ones a while later. Only one broker is damaged at a time, because an acked
// entry may be on just two disks.
func (w *world) wipeDisk() {
	c := w.active
	if c.alone() || c.hurt != nil || w.restoring || c.zombie {
		return
	}
	n := w.anyNode()
	c.hurt = n
	w.stats.Wipes++
	n.wipe()
}

// wipe kills the broker and replaces its disks with empty ones. It schedules the restart and the
// reassignment.
func (n *node) wipe() {
	w := n.w
	w.say("broker %d has a new disk", n.id)
	n.kill()
	n.rotten, n.mends, n.bare = false, false, true
	n.newDrives()
	n.told = map[record.PartitionID]record.Index{}
	w.add(w.millis(50, 600), event{front: true, run: n.boot})
	w.add(w.millis(800, 1600), event{front: true, run: n.reassign})
}

// reassign assigns the broker a new replica id in every group, and restarts it.
func (n *node) reassign() {
	c := n.c
	if n.lost {
		return
	}
	c.joinAt = n.w.now.Add(n.w.shape.JoinDelay)
	for _, id := range c.groupIDs() {
		c.assigned[id][n.id-1] += replicaStep
	}
	clear(c.agreeing)
	n.bare = false
	c.w.say("broker %d gets new replicas", n.id)
	n.kill()
	n.boot()
}

// rotBits flips bits in a flushed file other than the active journal file.
func (w *world) rotBits() {
	c := w.active
	if c.alone() || c.hurt != nil || w.restoring || c.zombie {
		return
	}
	n := w.anyNode()
	kind := []string{"journal/", "partitions/", ".segment", ".segment"}[w.rng.IntN(4)]
	d := n.anyDrive()
	name := d.disk.Rot(w.rng, func(name string) bool { return strings.Contains(name, kind) && name != d.writing })
	if name == "" {
		return
	}
	c.hurt, n.rotten = n, true
	w.stats.Rot++
	w.say("%s of broker %d rots", name, n.id)
	if n.process != nil && w.rng.IntN(4) > 0 {
		n.process.arm(1 + w.rng.IntN(20)) // a restart makes the broker read the file
	}
	// The broker repairs a corrupt segment or shared file itself. For others, the disk is replaced.
	if n.mends = strings.HasSuffix(name, ".segment") || strings.HasSuffix(name, sharedSuffix); n.mends {
		n.inspect()
		return
	}
	w.add(w.millis(500, 4000), event{front: true, run: func() { n.replaceRotten() }})
}

// inspect periodically scrubs all segments of a broker, until it finds none corrupt. Any flipped
// bits that remain then are in unused parts of a file.
func (n *node) inspect() {
	w := n.w
	w.add(w.millis(300, 900), event{front: true, run: func() {
		proc := n.process
		if n.lost || !n.rotten || !n.mends {
			return
		}
		n.inspect()
		if proc == nil || !proc.up || proc.dead || proc.missing || n.paused() {
			return
		}
		w.guard(proc, false, func() {
			for _, id := range n.c.groupIDs() {
				p := proc.partition(id)
				for end := false; !end; {
					var err error
					if _, end, err = p.Scrub(context.Background(), 1<<20); err != nil {
						return
					}
				}
				if len(p.Damaged()) > 0 {
					return
				}
			}
			w.say("broker %d has no rot left", n.id)
			n.rotten, n.mends, n.c.hurt = false, false, nil
		})
	}})
}

// replaceRotten replaces a corrupt disk, as an operator would.
func (n *node) replaceRotten() {
	if n.rotten && !n.lost {
		n.wipe()
	}
}

// changeMembers moves each group that this broker leads one step toward its assignment. A new
// replica first joins as a learner. When it has caught up, it replaces the old voter on its broker.
// Finally, unassigned members are removed.
func (proc *process) changeMembers() error {
	c := proc.node.c
	for _, id := range c.groupIDs() {
		if id.Partition != 0 && proc.w.now.Before(c.joinAt) {
			continue
		}
		// If the group is busy, the next turn retries.
		_ = proc.dirs.of(id).raft.Do(id, func(g *multiraft.Group) {
			if g.Leadership().Ready && g.Settled() {
				if cc, more := nextChange(g.ConfState(), c.assigned[id]); more {
					_, _ = g.ProposeConfChangeV2(cc) // if refused, the next turn retries
				} else {
					c.agreeing[id] = true
				}
			}
		})
	}
	if c.hurt != nil && !c.hurt.rotten && !c.hurt.bare && len(c.agreeing) == len(c.groupIDs()) {
		proc.w.say("broker %d's replicas are whole again", c.hurt.id)
		proc.w.stats.Replaced++
		c.hurt = nil
	}
	return nil
}

// nextChange returns the next configuration change toward an assignment. more is false if the
// members already match.
func nextChange(cs raftpb.ConfState, want assignment) (cc raftpb.ConfChangeV2, more bool) {
	if len(cs.VotersOutgoing) > 0 {
		return cc, true // Raft leaves the joint configuration by itself
	}
	add := func(t raftpb.ConfChangeType, r uint64) {
		cc.Changes = append(cc.Changes, raftpb.ConfChangeSingle{Type: t, NodeID: r})
	}
	for _, r := range want {
		switch {
		case slices.Contains(cs.Voters, r):
			continue
		case !slices.Contains(cs.Learners, r):
			add(raftpb.ConfChangeAddLearnerNode, r)
		default:
			add(raftpb.ConfChangeAddNode, r)
			for _, v := range cs.Voters {
				if v%replicaStep == r%replicaStep {
					add(raftpb.ConfChangeRemoveNode, v)
				}
			}
		}
		return cc, true
	}
	for _, r := range slices.Concat(cs.Voters, cs.Learners) {
		if !slices.Contains(want, r) {
			add(raftpb.ConfChangeRemoveNode, r)
			return cc, true
		}
	}
	return cc, false
}
