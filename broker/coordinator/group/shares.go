package group

import (
	"maps"
	"slices"
	"time"

	"tidewater/broker/coordinator/share"
	"tidewater/internal/record"
)

const shareProtocolType = "share"

// shares is the state of a share group (KIP-932). Its members read the same partitions at the same
// time. No partition moves from one member to another, so a member gets its target with the next
// heartbeat. The leader of each partition (broker/coordinator/share) knows what was delivered, and
// stores that here.
type shares struct {
	epoch       int32 // increases when members, subscriptions or topics change
	targetEpoch int32 // the epoch of the targets
	members     map[string]*shareMember
	kept        map[ref]*share.State
	past        map[ref]bool // partitions whose state is from before a restore (lower)

	deletedMembers int // for shrink.DeleteKey

	// hash is that of the topics that are read, seen the version of the cluster's topics from which it
	// was computed.
	hash uint64
	seen uint64
}

// shareMember is a member of a share group.
type shareMember struct {
	id     string
	rack   *string
	client Client
	topics []string // sorted
	// epoch is the epoch that the member must send in its next heartbeat. It may also send previous,
	// the one before, because it may not have got the last answer.
	epoch, previous int32
	has, target     []ref // sorted
	session         time.Time
	charge          memoryCharge
}

func newShares() *shares {
	return &shares{members: map[string]*shareMember{}, kept: map[ref]*share.State{}, past: map[ref]bool{}}
}

func (s *shares) state() state {
	if len(s.members) == 0 {
		return empty
	}
	return stable
}

// reads returns the topics that members read.
func (s *shares) reads() map[string]bool {
	out := map[string]bool{}
	for _, m := range s.members {
		for _, t := range m.topics {
			out[t] = true
		}
	}
	return out
}

// keptRefs returns the partitions that have a state, sorted.
func (s *shares) keptRefs() []ref {
	return slices.SortedFunc(maps.Keys(s.kept), ref.compare)
}

// retarget makes new targets: each partition has a member, and each member has at least one
// partition of each of its topics.
func (s *shareGroup) retarget() {
	members := sortedByID(s.members)
	targets := make([][]ref, len(members))
	for at, name := range slices.Sorted(maps.Keys(s.reads())) {
		id, partitions, ok := record.TopicID{}, int32(0), false
		if s.c.cfg.Topics != nil {
			id, partitions, ok = s.c.cfg.Topics.ByName(name)
		}
		if !ok || partitions == 0 {
			continue
		}
		var readers []int
		for i, m := range members {
			if _, reads := slices.BinarySearch(m.topics, name); reads {
				readers = append(readers, i)
			}
		}
		for n := range max(len(readers), int(partitions)) {
			i := readers[(at+n)%len(readers)] // topics with few partitions begin with different members
			targets[i] = append(targets[i], ref{id, int32(n) % partitions})
		}
	}
	for i, m := range members {
		slices.SortFunc(targets[i], ref.compare)
		if !slices.Equal(m.target, targets[i]) || m.epoch == 0 {
			m.target = targets[i]
			s.g.memoryBudget.set(&m.charge, m.client.payer(), m.bytes())
			s.g.touch(shareTargetKey, m.id)
		}
	}
	s.targetEpoch = s.epoch
	s.g.touch(shareTargetEpochKey, "")
}
