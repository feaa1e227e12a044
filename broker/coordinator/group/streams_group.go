package group

import (
	"time"
)

// streamsGroup is the protocol of Kafka Streams applications (KIP-1071).
type streamsGroup struct {
	c *core
	g *group
	*streams
}

func (s *streamsGroup) kind() string { return "streams" }

// due removes members whose session ended, or which did not revoke their tasks in time.
func (s *streamsGroup) due(now time.Time) {
	var gone []*streamsMember
	for _, m := range sortedByID(s.members) {
		if m.expired(now) {
			gone = append(gone, m)
		}
	}
	s.fence(now, gone...)
}

// rearm implements protocol.
func (s *streamsGroup) rearm() {
	var first time.Time
	for _, m := range s.members { // the order does not matter
		first = m.earliest(first)
	}
	if !first.IsZero() {
		s.c.alarms.Set(s.g, first)
	}
}

func (s *streamsGroup) expiresOffsets(time.Time) bool { return true }

func (s *streamsGroup) subscribed() (topics map[string]bool, known bool) {
	return s.readTopics(), true
}

func (s *streamsGroup) ownKeys() []recordKey {
	return []recordKey{{kind: streamsTargetEpochKey}, {kind: streamsEpochKey}, {kind: streamsTopologyKey}} // as of consumerGroup
}

func (s *streamsGroup) touchMembers() {
	for id := range s.members { // a set
		s.touchMember(id)
	}
}

func (s *streamsGroup) live() int                { return 3 * len(s.members) }
func (s *streamsGroup) renewable(idle bool) bool { return idle }
func (s *streamsGroup) clear() bool              { return false }

func (s *streamsGroup) charges(fn func(*memoryCharge)) {
	for _, m := range s.members {
		fn(&m.charge)
	}
}

func (s *streamsGroup) charge(member string) int64 {
	if m := s.members[member]; m != nil {
		return m.charge.bytes - m.assignmentBytes()
	}
	return 0
}

func (s *streamsGroup) assigned() (n int) {
	for _, m := range s.members { // a sum
		n += m.target.count()
	}
	return n
}
