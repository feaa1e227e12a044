package replicas

import (
	"errors"
	"slices"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
)

// A replica that is far behind copies records that no limit of its disk has admitted. So with
// several users, copies pause in the last space, unless their partition needs them. A paused
// replica still votes, and acknowledges nothing that it lacks.

const (
	// Copies of refused users pause first. The others leave this much above a full disk, because a
	// copy can be faster than the news of who has written its records.
	copiesLeaveShare, copiesLeaveBytesMax = 1.0 / 8, 1 << 30
	// pauseShownFor is longer than a leader waits until it offers a copy again.
	pauseShownFor = 15 * time.Second

	pausedCopyRemedy = "enlarge the disk, or delete topics or records"
)

var errCopyPaused = errors.New("the copy pauses while the disk is nearly full: " + pausedCopyRemedy)

// checkCopy is partition.Config.CheckCopy.
func (ps *Set) checkCopy(h *Replica, replaced, copied int64) error {
	large, id := ps.dirs.largeUsers.Load(), h.ID()
	if large == nil || ps.brokerState(h.Topic) {
		return nil
	}
	refused := slices.ContainsFunc(large.disks, func(d limitedDisk) bool { return d.ofRefused[id] && !d.Elsewhere[id] })
	if h.on.space.fitsCopy(refused, !ps.catchUp.done.Load(), replaced, copied) {
		return nil
	}
	v, full := ps.view(), ps.fullDisks.Load()
	p := v.PartitionOf(id)
	healthy := func(node int32) bool {
		return ps.up(node) && !v.CountsOnLost(p, node) && (full == nil || !full.Has(node, id))
	}
	if p == nil || !othersSuffice(ps.cfg.Node, p.Nodes(), p.Adding(), healthy) {
		return nil
	}
	h.on.space.copyPausedAt.Store(time.Now().Unix())
	h.refusedCopy.Store(refused)
	return errCopyPaused
}

// fitsCopy reports whether a copy may go on. One that frees space has the limits of compaction.
func (s *diskSpace) fitsCopy(refused, starting bool, replaced, copied int64) bool {
	free, total := s.read()
	size := diskSpace{total: total}
	floor := size.bound(fullShare, fullBytesMax) + size.bound(copiesLeaveShare, copiesLeaveBytesMax)
	if refused && starting {
		// The next broker may stop soon, so this copy goes on, too. It leaves some room for the others.
		refused, floor = false, floor+floor/4
	}
	return !refused && free >= floor || s.checkRewrite(replaced, copied) == nil
}

// othersSuffice reports whether a partition can commit without the replica on self. All other
// voters must be healthy, because some of them may have paused, too.
func othersSuffice(self int32, nodes, adding []int32, healthy func(node int32) bool) bool {
	voters, others := 0, 0
	for _, node := range nodes {
		if slices.Contains(adding, node) {
			continue
		}
		if voters++; node == self {
			continue
		}
		if others++; !healthy(node) {
			return false
		}
	}
	return others > voters/2
}

// writtenBy returns the partitions to which any of the users has written.
func writtenBy(users map[string]int64, writers []cluster.Writer) map[record.PartitionID]bool {
	ids := map[record.PartitionID]bool{}
	for _, w := range writers {
		if users[w.User] > 0 && w.Bytes > 0 {
			ids[w.Partition] = true
		}
	}
	return ids
}
