package group

import (
	"cmp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kbin"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// join handles JoinGroup in a group of the consumer protocol. The member takes part in the group,
// and moves towards its target with each join. It is answered at once, since the broker assigns the
// partitions. join returns false if the group has become a classic one instead.
func (s *consumerGroup) join(now time.Time, cl Client, w *waitingJoin) bool {
	req := w.req
	if i := req.InstanceID; i != nil && req.MemberID == "" {
		if was := s.instances[*i]; was != nil && was.classic == nil && s.modern() == 1 {
			s.fence(now, was) // the last member of the consumer protocol changes to the classic one
		}
	}
	if s.g.consumers() == s && len(s.members) == 0 {
		s.downgrade(now)
	}
	if s.g.consumers() != s {
		return false
	}
	defer func() {
		if len(s.g.touched) > 0 { // a refusal must not leave the records of the fence unwritten
			s.c.persist(s.g, now, func(time.Time, int16) {})
		}
	}()
	said, no := s.canJoin(req)
	if no = cmp.Or(no, s.c.checkWaiting(now, req.Group, req.MemberID)); no == nil {
		no = s.checkSubscription(cl, req.MemberID, req.InstanceID, said.Topics, new(string))
	}
	if no == nil {
		no = cl.classic.admit(said.Topics)
	}
	if no == nil {
		const regexAndAssignor = 2 * stringBytes // both are empty
		no = s.c.hasRoom(cl, s.g.id, req.MemberID, req.InstanceID,
			protocolBytes(req.Protocols)+regexAndAssignor+size(said.Topics...)+sizeOf(said.Rack)+s.c.cfg.addedBytes(cl, s.g, said.Topics, nil))
	}
	if no == nil && req.MemberID == "" && req.InstanceID == nil && req.Version >= memberIDRequiredVersion {
		s.c.refuseJoin(w, s.c.cfg.newMemberID(cl.ID), kerr.MemberIDRequired.Code)
		return true
	}
	var m *consumer
	members := len(s.members)
	if no == nil {
		m, no = s.admitClassic(cl, req)
	}
	if no != nil {
		s.c.refuseJoin(w, req.MemberID, no.code)
		return true
	}
	next := *m
	next.client, next.assignor, next.regex, next.rack = cl.name(), "", "", said.Rack
	next.topics = said.Topics
	next.classic = &classicMetadata{session: time.Duration(req.SessionTimeoutMillis) * time.Millisecond, protocols: req.Protocols}
	if next.rebalance = time.Duration(req.RebalanceTimeoutMillis) * time.Millisecond; req.Version < 1 || next.rebalance <= 0 {
		next.rebalance = next.classic.session
	}
	changed := s.change(m, &next) || len(s.members) > members
	s.advance(now, cl, changed)
	s.reconcile(now, m, s.c.cfg.refs(said.OwnedPartitions), true)
	m.actBy = now.Add(m.rebalance) // with a SyncGroup
	s.heard(now, m)
	s.settle(now)
	s.answerJoin(now, m, w)
	return true
}

// answerJoin answers a join when its changes are committed. No member is the leader.
func (s *consumerGroup) answerJoin(now time.Time, m *consumer, w *waitingJoin) {
	r := w.req.ResponseKind().(*kmsg.JoinGroupResponse)
	protocolType := consumerProtocolType
	r.Generation, r.MemberID, r.ProtocolType, r.Protocol = m.epoch, m.id, &protocolType, &m.classic.protocols[0].Name
	s.c.persistAnswer(s.g, now, protocolBytes(w.req.Protocols), func(code int16) {
		if code != 0 {
			s.c.refuseJoin(w, w.req.MemberID, serverError(code))
			return
		}
		s.c.answer(w.reply, r)
	})
}

// heard extends a member's session.
func (s *consumerGroup) heard(now time.Time, m *consumer) {
	m.session = now.Add(s.sessionOf(m))
	s.c.alarms.Set(s.g, m.session)
	if !m.actBy.IsZero() {
		s.c.alarms.Set(s.g, m.actBy)
	}
}

// modern returns how many members use the consumer protocol.
func (s *consumers) modern() (n int) {
	for _, m := range s.members {
		n += flag(m.classic == nil)
	}
	return n
}

// canJoin checks that a member's subscription can be decoded. It also checks that the members of
// the classic protocol have an assignor in common, which they need if the group becomes a classic
// one.
func (s *consumerGroup) canJoin(req *kmsg.JoinGroupRequest) (said kmsg.ConsumerMemberMetadata, no *refusal) {
	if no := s.full(req.MemberID); no != nil {
		return said, no
	}
	if req.ProtocolType == consumerProtocolType && s.share(req.MemberID, req.Protocols) {
		if decoded, err := decodeSubscription(req.Protocols[0].Metadata); err == nil {
			return decoded, nil
		}
	}
	return said, refuse(kerr.InconsistentGroupProtocol, "the group's members have no protocol in common with this one")
}

// share reports whether all other members of the classic protocol support one of a member's
// protocols.
func (s *consumers) share(member string, protocols []kmsg.JoinGroupRequestProtocol) bool {
	known, others := map[string]int{}, 0 // counts how many of the others support each protocol
	for _, p := range protocols {
		known[p.Name] = 0
	}
	for _, m := range s.members { // in any order
		if m.classic == nil || m.id == member {
			continue
		}
		for _, p := range m.classic.protocols {
			if n, named := known[p.Name]; named && n == others {
				known[p.Name]++
			}
		}
		others++
	}
	return slices.ContainsFunc(protocols, func(p kmsg.JoinGroupRequestProtocol) bool { return known[p.Name] == others })
}

// admitClassic finds the member that joins, or adds it.
func (s *consumerGroup) admitClassic(cl Client, req *kmsg.JoinGroupRequest) (*consumer, *refusal) {
	id := req.MemberID
	if req.InstanceID != nil {
		if id == "" {
			id = s.c.cfg.newMemberID(*req.InstanceID)
		}
		was, no := s.static(id, *req.InstanceID, req.MemberID == "")
		if no != nil {
			return nil, no
		}
		if was != nil && was.id != id {
			return s.replace(was, id), nil
		}
	}
	if id == "" {
		id = s.c.cfg.newMemberID(cl.ID)
	}
	if m := s.members[id]; m != nil {
		return m, nil
	}
	return s.welcome(id, req.InstanceID), nil
}

// assignmentFor returns a member's assignment in the form of the classic protocol, in the version
// of the member's subscription.
func (c *core) assignmentFor(m *consumer) []byte {
	said := kbin.Reader{Src: m.classic.protocols[0].Metadata}
	a := kmsg.ConsumerMemberAssignment{Version: said.Int16()}
	for _, t := range describePartitions(c, m.held, refOfHolding) {
		a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	return a.AppendTo(nil)
}
