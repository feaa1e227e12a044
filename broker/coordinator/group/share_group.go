package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// shareGroup is the protocol of share groups (KIP-932). They commit no offsets. Instead, the
// leaders of the partitions store their state here (share_states.go).
type shareGroup struct {
	c *core
	g *group
	*shares
}

func (s *shareGroup) kind() string { return "share" }

// due removes members whose session ended.
func (s *shareGroup) due(now time.Time) {
	var gone []*shareMember
	for _, m := range sortedByID(s.members) {
		if !m.session.After(now) {
			gone = append(gone, m)
		}
	}
	s.fence(now, gone...)
}

// rearm implements protocol.
func (s *shareGroup) rearm() {
	for _, m := range sortedByID(s.members) {
		s.c.alarms.Set(s.g, m.session)
	}
}

func (s *shareGroup) canCommit(time.Time, *kmsg.OffsetCommitRequest, bool) int16 {
	return kerr.GroupIDNotFound.Code
}

func (s *shareGroup) staleCommit(*kmsg.OffsetCommitRequest, string, int32) int16 { return 0 }

func (s *shareGroup) canFetch(kmsg.OffsetFetchRequestGroup) int16 { return kerr.GroupIDNotFound.Code }

// expiresOffsets implements protocol. The state of a partition stays until its topic is deleted. A
// group with neither states nor members is removed.
func (s *shareGroup) expiresOffsets(now time.Time) bool {
	s.forgetGone(now)
	return len(s.members)+len(s.kept) == 0
}

func (s *shareGroup) subscribed() (topics map[string]bool, known bool) { return nil, false }

func (s *shareGroup) ownKeys() []recordKey {
	return []recordKey{{kind: shareTargetEpochKey}, {kind: shareEpochKey}}
}

func (s *shareGroup) touchMembers() {
	for id := range s.members { // a set
		s.touchMember(id)
	}
	for r := range s.kept {
		s.g.touch(shareStateKey, stateName(r))
	}
}

func (s *shareGroup) live() int { return 3*len(s.members) + len(s.kept) }

// renewable implements protocol. A share group is hardly ever idle. But its records have the
// present state, so writing one again restores nothing outdated.
func (s *shareGroup) renewable(bool) bool { return len(s.past) == 0 }

// clear implements protocol: it removes the state of all partitions.
func (s *shareGroup) clear() bool { return s.forget(func(ref) bool { return true }) }

func (s *shareGroup) charges(fn func(*memoryCharge)) {
	for _, m := range s.members {
		fn(&m.charge)
	}
}

func (s *shareGroup) charge(member string) int64 {
	if m := s.members[member]; m != nil {
		return m.charge.bytes - m.assignmentBytes()
	}
	return 0
}

func (s *shareGroup) assigned() (n int) {
	for _, m := range s.members { // a sum
		n += len(m.target)
	}
	return n
}
