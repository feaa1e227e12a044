package group

import (
	"bytes"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// SyncGroup, Heartbeat and LeaveGroup of the classic protocol. join.go shows where they belong.

// syncProtocolVersion is the SyncGroup version from which a member must name the protocol that it
// believes the group uses (KIP-559).
const syncProtocolVersion = 5

func (c *core) refuseSync(w *waitingSync, code int16) {
	r := w.req.ResponseKind().(*kmsg.SyncGroupResponse)
	r.ErrorCode, r.MemberAssignment = code, []byte{}
	c.answer(w.reply, r)
}

func (s *classicGroup) answerSync(m *member, w *waitingSync) {
	r := w.req.ResponseKind().(*kmsg.SyncGroupResponse)
	protocol, protocolType := s.protocolName, s.g.protocolType
	r.Protocol, r.ProtocolType, r.MemberAssignment = &protocol, &protocolType, notNil(m.assignment)
	s.c.answer(w.reply, r)
}

// sync handles SyncGroup. The leader's request has the assignments of all members. Every member
// gets its own one after the record with all of them is committed.
func (c *core) sync(now time.Time, req *kmsg.SyncGroupRequest, reply func(kmsg.Response)) {
	given := req.GroupAssignment
	req.GroupAssignment, req.UnknownTags = nil, kmsg.Tags{} // the request may wait for long, and only the leader's has a use
	w := &waitingSync{req, reply}
	if req.Version >= syncProtocolVersion && (req.ProtocolType == nil || req.Protocol == nil) {
		c.refuseSync(w, kerr.InconsistentGroupProtocol.Code)
		return
	}
	if s := c.modern(req.Group); s != nil {
		s.sync(now, w)
		return
	}
	s, m, code := c.memberOf(req.Group, req.MemberID, req.InstanceID, req.Generation)
	if code == 0 && (req.ProtocolType != nil && *req.ProtocolType != s.g.protocolType || req.Protocol != nil && *req.Protocol != s.protocolName) {
		code = kerr.InconsistentGroupProtocol.Code
	}
	// The last coordinator was lost in the middle of a rebalance: ask the members to join again.
	if (code == kerr.UnknownMemberID.Code || code == kerr.IllegalGeneration.Code) && c.lost(req.Group, req.Generation) {
		code = kerr.RebalanceInProgress.Code
	}
	if code != 0 {
		c.refuseSync(w, code)
		return
	}
	switch s.g.state {
	case preparingRebalance:
		c.refuseSync(w, kerr.RebalanceInProgress.Code)
	case stable: // the leader was faster, or the answer was lost
		s.alive(m, now)
		s.answerSync(m, w)
	case completingRebalance:
		if m.sync != nil { // the client repeats its request; only the newest one gets the assignment
			c.refuseSync(m.sync, kerr.RebalanceInProgress.Code)
		}
		m.sync, req.Group = w, s.g.id                        // as in join
		if m.id == s.leader && s.assigning != s.generation { // the first write also answers a repeated request
			s.assign(now, m.client.payer(), given)
		}
	default:
		c.refuseSync(w, kerr.UnknownMemberID.Code)
	}
}

// lost reports whether another coordinator began a generation and did not complete it. Its members
// must join again. They would also do so after UNKNOWN_MEMBER_ID or ILLEGAL_GENERATION, but some
// clients show their users an error then.
func (c *core) lost(groupID string, generation int32) bool {
	// A generation is in the group's record once it is complete, and this coordinator loaded a lower
	// one, or none.
	g := c.groups[groupID]
	if g == nil {
		return true
	}
	s := g.classic()
	return generation > 0 && (s == nil || generation > s.generation)
}

// memberOf returns a member of a classic group after it has checked the member's generation. The
// code is 0, or the one for the client.
func (c *core) memberOf(groupID, memberID string, instance *string, generation int32) (*classicGroup, *member, int16) {
	if code := c.blocked(groupID); code != 0 {
		return nil, nil, code
	}
	g := c.groups[groupID]
	if g == nil {
		return nil, nil, kerr.UnknownMemberID.Code
	}
	if g.state == dead {
		return nil, nil, kerr.CoordinatorNotAvailable.Code
	}
	s := g.classic()
	if s == nil {
		return nil, nil, kerr.UnknownMemberID.Code
	}
	m, code := s.find(memberID, instance)
	if code != 0 {
		return nil, nil, code
	}
	if generation != s.generation {
		return nil, nil, kerr.IllegalGeneration.Code
	}
	return s, m, 0
}

// smallAssignmentBytes is what a member may always get, so that ordinary groups can rebalance while
// the memory for members is full.
const smallAssignmentBytes = memberBytes / 4

// assign writes the leader's assignments, and sends them to the members when they are committed.
// Members that the leader left out get an empty assignment. who is the leader.
func (s *classicGroup) assign(now time.Time, who payer, given []kmsg.SyncGroupRequestGroupAssignment) {
	assignments, more := map[string][]byte{}, int64(0)
	for _, a := range given {
		if s.member(a.MemberID) != nil {
			assignments[a.MemberID] = bytes.Clone(a.MemberAssignment)
			more += int64(len(a.MemberAssignment))
		}
	}
	large, added := more > smallAssignmentBytes*int64(len(s.members)), more
	if s.g.own == 0 { // otherwise an earlier write may still use the reservation
		for _, m := range s.members {
			added -= m.reserved
		}
	}
	if large && !s.g.memoryBudget.fits(who, added) {
		if s.g.memoryBudget.warn(now) {
			s.c.cfg.Log.Warn("refused the assignments of a group: "+
				"the members of all groups take more than their share of memory; stop members that are not needed, or raise 'memory'",
				"group", s.g.id, "bytes", more)
		}
		// SyncGroup has no code for a full group. After this one, clients wait and join again.
		s.failAssign(now, kerr.CoordinatorNotAvailable.Code)
		return
	}
	generation, release := s.generation, s.g.memoryBudget.reserve(who, more)
	s.assigning = generation
	queued := s.c.write(s.g, now, []kv{s.record(now, assignments)}, func(now time.Time, code int16) {
		release()
		if s.c.dropped || s.g.classic() != s || s.g.state != completingRebalance || s.generation != generation {
			return // the change that made this generation void has answered the waiting members
		}
		if code != 0 {
			s.failAssign(now, code)
			return
		}
		// Members that have not sent SyncGroup yet get their assignment when they do.
		s.g.enter(stable, now)
		for _, m := range s.members {
			m.assignment, m.reserved = assignments[m.id], 0
			s.g.memoryBudget.set(&m.charge, m.client.payer(), m.bytes())
			if w := m.sync; w != nil {
				m.sync = nil
				s.alive(m, now)
				s.answerSync(m, w)
			}
		}
	})
	queued.refusable = true
}

// failAssign tells the waiting members that the assignments could not be stored, and starts a
// rebalance.
func (s *classicGroup) failAssign(now time.Time, code int16) {
	for _, m := range s.members {
		if w := m.sync; w != nil {
			m.sync = nil
			s.alive(m, now)
			s.c.refuseSync(w, serverError(code))
		}
	}
	s.prepare(now)
}

// serverError replaces a code that members of a group do not expect.
func serverError(code int16) int16 {
	if code == kerr.MessageTooLarge.Code {
		return kerr.UnknownServerError.Code
	}
	return code
}

// assignments returns the assignments of the current generation by member id.
func (s *classic) assignments() map[string][]byte {
	out := make(map[string][]byte, len(s.members))
	for _, m := range s.members {
		out[m.id] = m.assignment
	}
	return out
}

// heartbeat handles Heartbeat.
func (c *core) heartbeat(now time.Time, req *kmsg.HeartbeatRequest, reply func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.HeartbeatResponse)
	if s := c.modern(req.Group); s != nil {
		r.ErrorCode = s.heartbeat(now, req)
		c.answer(reply, r)
		return
	}
	classic, m, code := c.memberOf(req.Group, req.MemberID, req.InstanceID, req.Generation)
	switch {
	case code != 0:
		r.ErrorCode = code
	case classic.g.state == empty:
		r.ErrorCode = kerr.UnknownMemberID.Code
	default:
		// In PreparingRebalance the member must join again. In CompletingRebalance it has joined, and
		// waits for its SyncGroup, so its heartbeat is fine.
		classic.alive(m, now)
		if classic.g.state == preparingRebalance {
			r.ErrorCode = kerr.RebalanceInProgress.Code
		}
	}
	c.answer(reply, r)
}

// leaveStep is how many members leave before other requests get the lock of the cores. Each one
// costs a pass over its group.
const leaveStep = 8

// leave handles LeaveGroup: one member up to version 2, any number from version 3 on.
func (c *Coordinator) leave(now time.Time, cl Client, req *kmsg.LeaveGroupRequest, reply func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.LeaveGroupResponse)
	rest := req.Members
	if req.Version < 3 {
		rest = []kmsg.LeaveGroupRequestMember{{MemberID: req.MemberID}}
	}
	answered := false
	next := func(k *core) {
		n := min(len(rest), leaveStep)
		k.leave(now, req, rest[:n], r)
		rest = rest[n:]
		if answered = len(rest) == 0 || r.ErrorCode != 0; answered {
			k.answer(reply, r)
		}
	}
	c.with(cl, auth.Read, req.Group, next)
	for !answered {
		c.With(req.Group, cl.timed(next))
	}
}

// leave removes some members of a request, and adds the results to r.
func (c *core) leave(now time.Time, req *kmsg.LeaveGroupRequest, some []kmsg.LeaveGroupRequestMember, r *kmsg.LeaveGroupResponse) {
	if r.ErrorCode = c.blocked(req.Group); r.ErrorCode != 0 {
		return
	}
	for _, l := range some {
		code := c.leaveOne(now, c.groups[req.Group], l)
		if req.Version < 3 {
			r.ErrorCode = code
			return
		}
		r.Members = append(r.Members, kmsg.LeaveGroupResponseMember{MemberID: l.MemberID, InstanceID: l.InstanceID, ErrorCode: code})
	}
}

func (c *core) leaveOne(now time.Time, g *group, l kmsg.LeaveGroupRequestMember) int16 {
	if g == nil {
		return kerr.UnknownMemberID.Code
	}
	if g.state == dead {
		return kerr.CoordinatorNotAvailable.Code
	}
	switch s := g.protocol.(type) {
	case *consumerGroup:
		return s.leave(now, l)
	case *classicGroup:
		return s.leave(now, l)
	}
	return kerr.UnknownMemberID.Code
}

// leave removes one member.
func (s *classicGroup) leave(now time.Time, l kmsg.LeaveGroupRequestMember) int16 {
	// The sender got an id and never joined with it (KIP-394). A rebalance may have waited for it
	// alone.
	if _, pending := s.pending[l.MemberID]; pending && l.InstanceID == nil {
		s.forgetID(l.MemberID)
		s.tryJoin(now)
		s.c.dropUnused(s.g)
		return 0
	}
	id := l.MemberID
	if l.InstanceID != nil && id == "" { // an administrator removes a static member
		if m := s.byInstance(*l.InstanceID); m != nil {
			id = m.id
		}
	}
	m, code := s.find(id, l.InstanceID)
	if code != 0 {
		return code
	}
	s.drop(m, now)
	return 0
}
