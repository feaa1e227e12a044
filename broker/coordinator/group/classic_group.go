package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// classicGroup is the classic protocol.
type classicGroup struct {
	c *core
	g *group
	*classic
}

func (s *classicGroup) kind() string { return "classic" }

// rearm implements protocol.
func (s *classicGroup) rearm() {
	for _, e := range s.pending {
		s.c.alarms.Set(s.g, e.lapse)
	}
	for _, m := range s.members {
		// A member that waits for an answer sends no heartbeats, so its session does not run. A member
		// that was never in a generation has a deadline of its own (NewMemberJoinWithin), also while it
		// waits.
		if !m.waiting() || m.joining {
			s.c.alarms.Set(s.g, m.deadline)
		}
	}
	if s.g.state == preparingRebalance {
		s.c.alarms.Set(s.g, s.rebalanceAt)
	}
	if s.g.state == completingRebalance {
		s.c.alarms.Set(s.g, s.syncAt)
	}
}

// due removes unused member ids and members whose session ended. Then it looks at the rebalance,
// which may be complete without them.
func (s *classicGroup) due(now time.Time) {
	for id, e := range s.pending {
		if !e.lapse.After(now) {
			s.forgetID(id) // the order does not matter
		}
	}
	for _, m := range append([]*member(nil), s.members...) { // a copy: drop changes the list
		if !m.deadline.After(now) && (!m.waiting() || m.joining) && s.member(m.id) == m {
			s.drop(m, now)
		}
	}
	switch {
	case s.g.state == preparingRebalance && !s.rebalanceAt.After(now):
		s.rebalanceDue(now)
	case s.g.state == preparingRebalance:
		s.tryJoin(now)
	case s.g.state == completingRebalance && !s.syncAt.After(now):
		s.syncDue(now)
	}
}

// canCommit implements protocol. A member's commit is a sign of life.
func (s *classicGroup) canCommit(now time.Time, req *kmsg.OffsetCommitRequest, transactional bool) int16 {
	if req.Generation < 0 && s.g.state == empty { // a client that assigns partitions itself, with any ids
		return 0
	}
	_, m, code := s.c.memberOf(req.Group, req.MemberID, req.InstanceID, req.Generation)
	switch {
	case code != 0:
		return code
	case s.g.state == completingRebalance && !transactional:
		return kerr.RebalanceInProgress.Code
	}
	s.alive(m, now)
	return 0
}

func (s *classicGroup) staleCommit(*kmsg.OffsetCommitRequest, string, int32) int16 { return 0 }
func (s *classicGroup) canFetch(kmsg.OffsetFetchRequestGroup) int16                { return 0 }

// expiresOffsets implements protocol. During a rebalance it is not known which topics members read.
func (s *classicGroup) expiresOffsets(time.Time) bool {
	return s.g.state == empty || s.g.state == stable
}

// subscribed returns the topics that the members read, from the subscriptions of consumers. In
// other types of groups, such as Kafka Connect, members send something else there.
func (s *classicGroup) subscribed() (topics map[string]bool, known bool) {
	if s.g.protocolType != consumerProtocolType || s.protocolName == "" || !s.decodable() {
		return nil, false
	}
	topics = map[string]bool{}
	for _, m := range s.members {
		said, err := readSubscription(m.metadata(s.protocolName))
		if err != nil || len(topics) > embeddedElementsMax {
			return nil, false
		}
		for _, t := range said.Topics {
			topics[t] = true
		}
	}
	return topics, true
}

// The whole group is one record.

func (s *classicGroup) ownKeys() []recordKey { return []recordKey{{kind: groupKeyVersion}} }
func (s *classicGroup) touchMembers()        {}
func (s *classicGroup) live() int            { return 0 }
func (s *classicGroup) clear() bool          { return false }

func (s *classicGroup) value(k recordKey) []byte {
	if k.kind != groupKeyVersion {
		return nil
	}
	return s.record(s.g.since, s.assignments()).value
}

func (s *classicGroup) renewable(idle bool) bool {
	return idle && s.g.own == 0 && (s.g.state == empty || s.g.state == stable)
}

func (s *classicGroup) assigned() int { return 0 }

func (s *classicGroup) charges(fn func(*memoryCharge)) {
	fn(&s.stored.excess)
	for _, e := range s.pending { // the order does not matter
		fn(&e.charge)
	}
	for _, m := range s.members {
		fn(&m.charge)
	}
}

func (s *classicGroup) charge(member string) int64 {
	if m := s.member(member); m != nil {
		return m.charge.bytes - m.reserved - int64(len(m.assignment)) - sizeOf(m.instance)
	}
	return 0
}
