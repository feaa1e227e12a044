package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// modern returns a group of the consumer protocol, nil for any other, or if requests are refused at
// the moment.
func (c *core) modern(id string) *consumerGroup {
	g := c.groups[id]
	if g == nil || c.blocked(id) != 0 || g.state == dead || g.consumers() == nil {
		return nil
	}
	return g.consumers()
}

// classicMember finds a member of the classic protocol in a group of the
// consumer protocol.
func (s *consumers) classicMember(id string, instance *string, generation int32) (*consumer, int16) {
	m := s.members[id]
	if instance != nil {
		static, no := s.static(id, *instance, false)
		if no != nil {
			return nil, no.code
		}
		m = static
	}
	switch {
	case m == nil || m.classic == nil:
		return nil, kerr.UnknownMemberID.Code
	case generation != m.epoch:
		return nil, kerr.IllegalGeneration.Code
	}
	return m, 0
}

// rejoins reports whether a member of the classic protocol has to join again: there is a new epoch,
// it has to give up partitions, or partitions for which it waited are free.
func (s *consumers) rejoins(m *consumer) bool {
	switch m.state {
	case memberUnrevoked:
		return true
	case memberUnreleased:
		return m.epoch < s.epoch || len(s.next(m).gained) > 0
	}
	return m.epoch < s.epoch
}

// sync handles SyncGroup of a member of the classic protocol.
func (s *consumerGroup) sync(now time.Time, w *waitingSync) {
	req := w.req
	m, code := s.classicMember(req.MemberID, req.InstanceID, req.Generation)
	switch {
	case code != 0:
	case req.ProtocolType != nil && *req.ProtocolType != consumerProtocolType, req.Protocol != nil && *req.Protocol != m.classic.protocols[0].Name:
		code = kerr.InconsistentGroupProtocol.Code
	case s.epoch > m.epoch && m.state != memberUnrevoked:
		s.expectJoin(now, m)
		code = kerr.RebalanceInProgress.Code
	case s.c.checkWaiting(now, req.Group, req.MemberID) != nil:
		code = kerr.RebalanceInProgress.Code // not all clients retry the code of checkWaiting here
	}
	if code != 0 {
		s.c.refuseSync(w, code)
		return
	}
	m.actBy = time.Time{}
	s.heard(now, m)
	r := req.ResponseKind().(*kmsg.SyncGroupResponse)
	protocolType := consumerProtocolType
	r.ProtocolType, r.Protocol, r.MemberAssignment = &protocolType, &m.classic.protocols[0].Name, s.c.assignmentFor(m)
	s.c.persistAnswer(s.g, now, int64(cap(r.MemberAssignment)), func(code int16) {
		if code != 0 {
			s.c.refuseSync(w, serverError(code))
			return
		}
		s.c.answer(w.reply, r)
	})
}

// expectJoin starts the member's rebalance timeout: the member must rejoin before it ends.
func (s *consumerGroup) expectJoin(now time.Time, m *consumer) {
	if m.actBy.IsZero() {
		m.actBy = now.Add(m.rebalance)
		s.c.alarms.Set(s.g, m.actBy)
	}
}

// heartbeat handles Heartbeat of a member of the classic protocol.
func (s *consumerGroup) heartbeat(now time.Time, req *kmsg.HeartbeatRequest) int16 {
	m, code := s.classicMember(req.MemberID, req.InstanceID, req.Generation)
	if code != 0 {
		return code
	}
	s.heard(now, m)
	if s.rejoins(m) {
		s.expectJoin(now, m)
		return kerr.RebalanceInProgress.Code
	}
	return 0
}

// leave handles one member of a LeaveGroup. Administrators remove members of either protocol with
// it.
func (s *consumerGroup) leave(now time.Time, l kmsg.LeaveGroupRequestMember) int16 {
	id := l.MemberID
	if l.InstanceID != nil && id == "" { // an administrator removes a static member
		if m := s.instances[*l.InstanceID]; m != nil {
			id = m.id
		}
	}
	m := s.members[id]
	if l.InstanceID != nil {
		static, no := s.static(id, *l.InstanceID, false)
		if no != nil {
			return no.code
		}
		m = static
	}
	if m == nil {
		return kerr.UnknownMemberID.Code
	}
	s.fence(now, m)
	s.c.persist(s.g, now, func(time.Time, int16) {}) // if the write fails, it is repeated
	return 0
}
