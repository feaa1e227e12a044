package group

import (
	"bytes"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// JoinGroup of the classic protocol. All members enter a generation together:
//
//	member                    coordinator                                            group's state
//	  ├─ JoinGroup ─────────────►│ a new member begins a rebalance (rebalance.go)      PreparingRebalance
//	  │                          │ waits until all members have joined, or timeout
//	  │◄─── generation, leader ──┤ the leader also gets the list of members            CompletingRebalance
//	  ├─ SyncGroup ─────────────►│ the leader's has the assignments (sync.go)
//	  │◄──────────── assignment ─┤ after the record of the group is committed          Stable
//	  ├─ Heartbeat ─────────────►│ REBALANCE_IN_PROGRESS: join again
//
// A member is in one of three situations: it has no id yet (joinNew), it is static and restarted
// (joinStatic, KIP-345), or it names its id (joinKnown).

// memberIDRequiredVersion is the JoinGroup version from which a new member first gets an id and
// then joins with it (KIP-394), so that a client that gives up leaves no member behind.
const memberIDRequiredVersion = 4

// skipAssignmentVersion is the JoinGroup version from which the coordinator can tell a leader not
// to assign (KIP-814).
const skipAssignmentVersion = 9

func (c *core) refuseJoin(w *waitingJoin, memberID string, code int16) {
	r := w.req.ResponseKind().(*kmsg.JoinGroupResponse)
	r.ErrorCode, r.MemberID, r.Generation = code, memberID, -1
	if w.req.Version < 7 {
		r.Protocol = kmsg.StringPtr("") // null is allowed from version 7 on
	}
	c.answer(w.reply, r)
}

// join handles JoinGroup.
func (c *core) join(now time.Time, cl Client, req *kmsg.JoinGroupRequest, reply func(kmsg.Response)) {
	w := &waitingJoin{req, reply}
	session := time.Duration(req.SessionTimeoutMillis) * time.Millisecond
	if code := c.blocked(req.Group); code != 0 {
		c.refuseJoin(w, req.MemberID, code)
		return
	}
	if no := c.checkJoin(cl, req); no != nil {
		c.refuseJoin(w, req.MemberID, no.code)
		return
	}
	trimJoin(req)
	if session < c.cfg.SessionMin || session > c.cfg.SessionMax {
		c.refuseJoin(w, req.MemberID, kerr.InvalidSessionTimeout.Code)
		return
	}
	g := c.groups[req.Group]
	if g == nil {
		// Only a member without an id may create a group. One with an id was in a group that is gone.
		if req.MemberID != "" {
			c.refuseJoin(w, req.MemberID, kerr.UnknownMemberID.Code)
			return
		}
		g = c.newGroup(req.Group, cl.payer(), now)
		defer c.dropUnused(g)
	}
	req.Group = g.id // the request can outlast its connection, and counts only as its member
	// A group of the consumer protocol accepts members that still speak the classic one.
	// consumerGroup.join returns false if the group has become a classic group instead (migrate.go).
	if s := g.consumers(); s != nil && g.state != dead && s.join(now, cl, w) {
		return
	}
	if s := g.streams(); s != nil && g.state == empty {
		s.toClassic(now)
	}
	s := g.classic()
	if s == nil {
		code := kerr.InconsistentGroupProtocol.Code
		if g.state == dead { // it is being deleted, and the client can create it again
			code = kerr.CoordinatorNotAvailable.Code
		}
		c.refuseJoin(w, req.MemberID, code)
		return
	}
	if code := s.canJoin(req); code != 0 {
		c.refuseJoin(w, req.MemberID, code)
		return
	}
	switch {
	case req.MemberID == "" && req.InstanceID != nil:
		s.joinStatic(now, cl, w)
	case req.MemberID == "":
		s.joinNew(now, cl, w)
	default:
		s.joinKnown(now, cl, w)
	}
}

// trimJoin copies what the group will keep of a request, so that the rest of its memory is free
// while the member waits, and after that.
func trimJoin(req *kmsg.JoinGroupRequest) {
	req.Reason, req.UnknownTags = nil, kmsg.Tags{}
	kept := make([]kmsg.JoinGroupRequestProtocol, len(req.Protocols))
	for i, p := range req.Protocols {
		kept[i] = kmsg.JoinGroupRequestProtocol{Name: p.Name, Metadata: bytes.Clone(p.Metadata)}
	}
	req.Protocols = kept
}

// dropUnused removes a group that has nothing: a refused request created it, or it has lost its
// last offset and never had a generation.
func (c *core) dropUnused(g *group) {
	if g.idle() && len(g.offsets) == 0 && len(g.unstable) == 0 && g.writes == 0 && !g.recorded() {
		c.remove(g)
	}
}

// canJoin checks the group's state, protocol and size. It returns 0 or the code for the client.
func (s *classicGroup) canJoin(req *kmsg.JoinGroupRequest) int16 {
	switch {
	case s.g.state == dead:
		return kerr.CoordinatorNotAvailable.Code
	case !s.accepts(req.MemberID, req.ProtocolType, req.Protocols):
		return kerr.InconsistentGroupProtocol.Code
	// A static member that restarted replaces itself, so it needs no room.
	case req.MemberID == "" && len(s.members)+len(s.pending) >= s.c.cfg.MembersMax &&
		(req.InstanceID == nil || s.byInstance(*req.InstanceID) == nil):
		return kerr.GroupMaxSizeReached.Code
	}
	return 0
}

// accepts reports whether a member with these protocols can join: the type is
// the group's, and some protocol is known to every member.
func (s *classicGroup) accepts(memberID, protocolType string, protocols []kmsg.JoinGroupRequestProtocol) bool {
	if m := s.byID[memberID]; m != nil && protocolType == s.g.protocolType && slices.EqualFunc(m.protocols, protocols, sameName) {
		return true // as when it was let in
	}
	if protocolType == "" || len(protocols) == 0 {
		return false
	}
	if len(s.members) == 0 {
		return true
	}
	return s.g.protocolType == protocolType && slices.ContainsFunc(protocols, func(p kmsg.JoinGroupRequestProtocol) bool {
		return s.known(p.Name)
	})
}

// joinNew assigns an id to a new dynamic member. From memberIDRequiredVersion on, the member joins
// with a second request; before, it joins at once.
func (s *classicGroup) joinNew(now time.Time, cl Client, w *waitingJoin) {
	id := s.c.cfg.newMemberID(cl.ID)
	if w.req.Version >= memberIDRequiredVersion {
		lapse := now.Add(time.Duration(w.req.SessionTimeoutMillis) * time.Millisecond)
		s.expectID(id, cl.payer(), lapse)
		s.c.alarms.Set(s.g, lapse)
		s.c.refuseJoin(w, id, kerr.MemberIDRequired.Code)
		return
	}
	s.addMember(now, cl, w, id)
}

// joinStatic handles a static member that names no id: it is new, or it restarted and replaces
// itself.
func (s *classicGroup) joinStatic(now time.Time, cl Client, w *waitingJoin) {
	id := s.c.cfg.newMemberID(*w.req.InstanceID)
	if old := s.byInstance(*w.req.InstanceID); old != nil {
		// This small request writes the record of the whole group. A group may always have one such
		// write in flight. After this code, clients wait and join again.
		if s.g.state == stable && s.g.own > 0 && s.g.memoryBudget.congested() {
			s.c.refuseJoin(w, "", kerr.CoordinatorLoadInProgress.Code)
			return
		}
		s.replaceStatic(old, now, cl, w, id)
		return
	}
	s.addMember(now, cl, w, id)
}

// joinKnown handles a member that names its id. The answer depends on the group's state: a join may
// be the second request of a new member, a step of the rebalance, a repeated request, or the wish
// for a new rebalance.
func (s *classicGroup) joinKnown(now time.Time, cl Client, w *waitingJoin) {
	req := w.req
	// The second request of a new member (KIP-394).
	if _, was := s.pending[req.MemberID]; was && req.InstanceID == nil {
		s.forgetID(req.MemberID)
		s.addMember(now, cl, w, req.MemberID)
		return
	}
	m, code := s.find(req.MemberID, req.InstanceID)
	if code != 0 {
		s.c.refuseJoin(w, req.MemberID, code)
		return
	}
	same := m.matches(req.Protocols)
	switch {
	case s.g.state == preparingRebalance:
		s.rejoin(m, now, cl, w)
	case s.g.state == completingRebalance && same, // the member did not get its answer, and repeats the request
		s.g.state == stable && same && m.id != s.leader: // a follower without a change needs no rebalance
		m.client = cl.name()
		s.g.memoryBudget.set(&m.charge, m.client.payer(), m.bytes())
		s.alive(m, now)
		s.answerJoin(m, w, false)
	case s.g.state == completingRebalance, s.g.state == stable:
		// The member subscribes to other topics, or it leads and wants to assign again, for example
		// because a topic has more partitions.
		s.rejoin(m, now, cl, w)
	default:
		s.c.refuseJoin(w, req.MemberID, kerr.UnknownMemberID.Code)
	}
}

// find returns the member with an id. For a static member it also checks that no newer member has
// taken over the instance id; then the sender is fenced.
func (s *classic) find(id string, instance *string) (*member, int16) {
	if instance != nil {
		m := s.byInstance(*instance)
		if m == nil {
			return nil, kerr.UnknownMemberID.Code
		}
		if m.id != id {
			return nil, kerr.FencedInstanceID.Code
		}
		return m, 0
	}
	if m := s.member(id); m != nil {
		return m, 0
	}
	return nil, kerr.UnknownMemberID.Code
}

// update sets a member's properties from its JoinGroup.
func (s *classic) update(m *member, cl Client, req *kmsg.JoinGroupRequest) {
	// The group counts the protocols of its members (knows), so the old ones go out and the new ones
	// come in.
	s.tally(m, -1)
	m.update(cl, req)
	s.tally(m, 1)
	s.chargeStoredGeneration()
}

func (m *member) update(cl Client, req *kmsg.JoinGroupRequest) {
	m.client = cl.name()
	m.protocols = req.Protocols
	m.session = time.Duration(req.SessionTimeoutMillis) * time.Millisecond
	m.rebalance = time.Duration(req.RebalanceTimeoutMillis) * time.Millisecond
	if req.Version < 1 || m.rebalance <= 0 {
		m.rebalance = m.session // version 0 has no field for it
	}
}

// addMember adds a new member, which makes the group rebalance.
func (s *classicGroup) addMember(now time.Time, cl Client, w *waitingJoin, id string) {
	m := &member{id: id, instance: w.req.InstanceID, join: w, joining: true}
	m.update(cl, w.req)
	// Its session begins with its first generation. Until then a longer limit holds, in case the
	// client is gone.
	m.deadline = now.Add(s.c.cfg.NewMemberJoinWithin)
	if len(s.members) == 0 {
		s.g.protocolType = w.req.ProtocolType
	}
	s.add(m)
	if s.initial != nil {
		s.initial.joined = true
	}
	s.c.alarms.Set(s.g, m.deadline)
	s.rebalance(now)
}

// rejoin makes a known member wait for the next generation.
func (s *classicGroup) rejoin(m *member, now time.Time, cl Client, w *waitingJoin) {
	s.update(m, cl, w.req)
	if m.join != nil { // the client repeats its request; only the newest one gets the generation
		s.c.refuseJoin(m.join, m.id, kerr.RebalanceInProgress.Code)
	}
	m.join = w
	s.rebalance(now)
}

// replaceStatic replaces a static member that restarted with its new self, which has another id. A
// stable group stays stable if it would choose the same protocol again: the member gets its old
// assignment back.
func (s *classicGroup) replaceStatic(m *member, now time.Time, cl Client, w *waitingJoin, id string) {
	oldID, oldLeader := m.id, s.leader
	// Two clients with the same instance id may run at once. The older one is fenced.
	if m.join != nil {
		s.c.refuseJoin(m.join, oldID, kerr.FencedInstanceID.Code)
		m.join = nil
	}
	if m.sync != nil {
		s.c.refuseSync(m.sync, kerr.FencedInstanceID.Code)
		m.sync = nil
	}
	if s.leader == oldID {
		s.leader = id
	}
	s.rename(m, id)
	s.update(m, cl, w.req)
	s.alive(m, now)
	if s.g.state != stable || s.choose() != s.protocolName {
		m.join = w
		s.rebalance(now)
		return
	}
	// The group's record names the members by id, so write it with the new id before the answer.
	// Otherwise the next coordinator would not know the member. The group may change during the write;
	// then the member joins again.
	generation, whole := s.generation, s.record(now, s.assignments())
	release := s.g.memoryBudget.reserve(cl.payer(), int64(len(whole.value)))
	queued := s.c.write(s.g, now, []kv{whole}, func(now time.Time, code int16) {
		release()
		if code != 0 || s.c.dropped {
			s.c.refuseJoin(w, id, orCode(code, kerr.NotCoordinator.Code))
			return
		}
		if s.g.classic() != s || s.g.state != stable || s.generation != generation || m.id != id {
			s.c.refuseJoin(w, id, kerr.RebalanceInProgress.Code)
			return
		}
		s.answerReplaced(m, w, oldLeader)
	})
	queued.refusable = true
}

// answerReplaced answers the join of a restarted static member without a rebalance. Its next
// SyncGroup returns the assignment that it had before.
//
// A leader must not assign, since the other members would not ask for new assignments. Newer
// versions have a field for this. Others get the leader's old id in the answer, so that the leader
// believes that another member leads.
func (s *classicGroup) answerReplaced(m *member, w *waitingJoin, oldLeader string) {
	if w.req.Version >= skipAssignmentVersion {
		s.answerJoin(m, w, m.id == s.leader)
		return
	}
	r := s.joinResponse(m, w.req)
	r.LeaderID, r.Members = oldLeader, nil
	s.c.answer(w.reply, r)
}

func orCode(code, other int16) int16 {
	if code != 0 {
		return code
	}
	return other
}

func (s *classicGroup) joinResponse(m *member, req *kmsg.JoinGroupRequest) *kmsg.JoinGroupResponse {
	r := req.ResponseKind().(*kmsg.JoinGroupResponse)
	protocol, protocolType := s.protocolName, s.g.protocolType
	r.Generation, r.Protocol, r.ProtocolType = s.generation, &protocol, &protocolType
	r.LeaderID, r.MemberID = s.leader, m.id
	return r
}

// answerJoin sends a member its generation. The leader also gets the subscriptions of all members,
// for its assignments.
func (s *classicGroup) answerJoin(m *member, w *waitingJoin, skip bool) {
	r := s.joinResponse(m, w.req)
	r.SkipAssignment = skip
	if m.id == s.leader {
		for _, o := range s.members {
			r.Members = append(r.Members, kmsg.JoinGroupResponseMember{MemberID: o.id, InstanceID: o.instance,
				ProtocolMetadata: notNil(o.metadata(s.protocolName))})
		}
	}
	s.c.answer(w.reply, r)
}
