package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// consumerGroup is the consumer protocol (KIP-848). Some of the members may still speak the classic
// protocol, while the clients of a group are upgraded.
type consumerGroup struct {
	c *core
	g *group
	*consumers
}

func (s *consumerGroup) kind() string { return "consumer" }

// due removes members whose session ended, or which did not act by their deadline (actBy).
func (s *consumerGroup) due(now time.Time) {
	var gone []*consumer
	for _, m := range sortedByID(s.members) {
		if m.expired(now) {
			gone = append(gone, m)
		}
	}
	s.fence(now, gone...)
}

// rearm implements protocol.
func (s *consumerGroup) rearm() {
	var first time.Time
	for _, m := range s.members { // the order does not matter
		first = m.earliest(first)
	}
	if !first.IsZero() {
		s.c.alarms.Set(s.g, first)
	}
}

// canCommit implements protocol. A commit with an older epoch may still be valid (staleCommit).
func (s *consumerGroup) canCommit(_ time.Time, req *kmsg.OffsetCommitRequest, _ bool) int16 {
	m := s.members[req.MemberID]
	switch {
	case req.Generation < 0 && len(s.members) == 0: // an administrator, or a client that assigns partitions itself
		return 0
	case m == nil:
		return kerr.UnknownMemberID.Code
	case m.classic == nil && req.Version < memberEpochVersion:
		return kerr.UnsupportedVersion.Code
	case req.Generation > m.epoch:
		return m.staleCode()
	}
	return 0
}

// staleCommit returns an error if the member's epoch is one in which it did not have the partition
// (KIP-1251). If it has had the partition since then, the commit was only sent before the answer
// with the new epoch arrived, and is valid.
func (s *consumerGroup) staleCommit(req *kmsg.OffsetCommitRequest, topic string, partition int32) int16 {
	m := s.members[req.MemberID]
	if m == nil || req.Generation >= m.epoch {
		return 0
	}
	if id, _ := s.c.cfg.topicID(topic); m.accepts(ref{id, partition}, req.Generation) {
		return 0
	}
	return m.staleCode()
}

// canFetch checks a member's epoch, if the request has one (OffsetFetch from v9 on).
func (s *consumerGroup) canFetch(ask kmsg.OffsetFetchRequestGroup) int16 {
	if ask.MemberID == nil && ask.MemberEpoch < 0 {
		return 0
	}
	var m *consumer
	if ask.MemberID != nil {
		m = s.members[*ask.MemberID]
	}
	switch {
	case m == nil:
		return kerr.UnknownMemberID.Code
	case ask.MemberEpoch != m.epoch:
		return m.staleCode()
	}
	return 0
}

func (s *consumerGroup) expiresOffsets(time.Time) bool { return true }

func (s *consumerGroup) subscribed() (topics map[string]bool, known bool) {
	return s.readTopics(), true
}

// ownKeys implements protocol. Kafka can load tombstones only in this order.
func (s *consumerGroup) ownKeys() []recordKey {
	return []recordKey{{kind: targetEpochKey}, {kind: epochKey}}
}

func (s *consumerGroup) touchMembers() {
	for id := range s.members { // a set
		s.touchMember(id)
	}
	for expression := range s.patterns {
		s.g.touch(patternKey, expression)
	}
}

func (s *consumerGroup) live() int                { return 3 * len(s.members) }
func (s *consumerGroup) renewable(idle bool) bool { return idle }
func (s *consumerGroup) clear() bool              { return false }

// value implements protocol.
func (s *consumerGroup) value(k recordKey) []byte {
	b := []byte{0, 0} // the value's version
	switch m := s.members[k.name]; k.kind {
	case epochKey:
		b = kbin.AppendInt32(b, s.epoch)
		return kbin.AppendInt64(append(b, 1, 0, 8), int64(s.hash)) // one tag: 0, of 8 bytes
	case targetEpochKey:
		return append(kbin.AppendInt32(b, s.targetEpoch), 0)
	case patternKey:
		if p := s.patterns[k.name]; p != nil {
			return appendPattern(b, p)
		}
	case memberKey:
		if m != nil {
			return appendMember(b, m)
		}
	case targetKey:
		if m != nil {
			b = appendTopics(b, m.target, refOf, nil)
			return append(b, 0)
		}
	case currentKey:
		if m != nil {
			return appendCurrent(b, m)
		}
	}
	return nil
}

func (s *consumerGroup) charges(fn func(*memoryCharge)) {
	for _, m := range s.members { // each by itself
		fn(&m.charge)
	}
	for _, p := range s.patterns { // each by itself
		fn(&p.charge)
	}
	fn(&s.readsCharge)
}

func (s *consumerGroup) charge(member string) int64 {
	if m := s.members[member]; m != nil {
		return m.charge.bytes - m.assignmentBytes() - sizeOf(m.instance)
	}
	return 0
}

func (s *consumerGroup) assigned() (n int) {
	for _, m := range s.members { // a sum
		n += len(m.target)
	}
	return n
}
