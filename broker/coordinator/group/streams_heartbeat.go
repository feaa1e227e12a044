package group

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/shrink"
)

// StreamsAnswer answers a StreamsGroupHeartbeat. Missing are internal topics that the application
// needs. The caller creates them, if the client may.
type StreamsAnswer struct {
	*kmsg.StreamsGroupHeartbeatResponse
	Missing []InternalTopic
}

// beatStreams handles StreamsGroupHeartbeat, as beat does that of a consumer.
func (c *core) beatStreams(now time.Time, cl Client, req *kmsg.StreamsGroupHeartbeatRequest, reply func(kmsg.Response)) {
	r := &StreamsAnswer{StreamsGroupHeartbeatResponse: req.ResponseKind().(*kmsg.StreamsGroupHeartbeatResponse)}
	r.Status = []kmsg.StreamsGroupHeartbeatResponseStatus{}
	done := func(no *refusal) {
		if no != nil {
			r = &StreamsAnswer{StreamsGroupHeartbeatResponse: req.ResponseKind().(*kmsg.StreamsGroupHeartbeatResponse)}
			r.ErrorCode, r.ErrorMessage = no.code, no.message()
		}
		c.answer(reply, r)
	}
	no := c.checkStreams(req)
	if no == nil {
		no = c.hasRoom(cl, req.Group, req.MemberID, nil, c.streamsBeatBytes(cl, req))
	}
	var g *group
	var s *streamsGroup
	if no == nil {
		g, no = c.streamsGroup(req.Group, req.MemberEpoch == joining)
	}
	if no == nil && req.MemberEpoch < joining {
		s = g.streams()
		no = s.depart(now, req, r)
	} else if no == nil {
		s, no = c.attendStreams(g, now, cl, req, r)
	}
	if no != nil {
		done(no)
		return
	}
	c.persist(s.g, now, func(_ time.Time, code int16) { done(refusalOf(code)) })
}

// checkStreams checks the fields that do not depend on the group.
func (c *core) checkStreams(req *kmsg.StreamsGroupHeartbeatRequest) *refusal {
	if code := c.blocked(req.Group); code != 0 {
		return refusalOf(code)
	}
	invalid := func(why string) *refusal { return refuse(kerr.InvalidRequest, "%s", why) }
	told := [roles]bool{req.ActiveTasks != nil, req.StandbyTasks != nil, req.WarmupTasks != nil}
	longID := func(t kmsg.TaskIDs) bool { return len(t.SubtopologyID) > subtopologyIDBytesMax }
	switch {
	case slices.ContainsFunc(req.ActiveTasks, longID) || slices.ContainsFunc(req.StandbyTasks, longID):
		return invalid(fmt.Sprintf("A task names a subtopology with more than %d bytes. Use the ids of the topology.", subtopologyIDBytesMax))
	case req.InstanceID != nil:
		return invalid("Static membership is not yet supported.")
	case len(req.WarmupTasks) > 0:
		return invalid("WarmupTasks are not supported yet.")
	case strings.TrimSpace(req.MemberID) == "":
		return invalid("MemberId can't be empty.")
	case selfBytes(req) > selfBytesMax:
		return invalid("What the member says of itself takes more than 16 KiB.")
	case req.UserEndpoint != nil && len(req.UserEndpoint.Host) > endpointHostBytesMax:
		return invalid(fmt.Sprintf("The host in application.server is too long. Use at most %d bytes.", endpointHostBytesMax))
	case req.RackID != nil && strings.TrimSpace(*req.RackID) == "":
		return invalid("RackId can't be empty.")
	case req.MemberEpoch < leaving:
		return invalid(fmt.Sprintf("MemberEpoch is %d, but must be greater than or equal to -1.", req.MemberEpoch))
	case told != [roles]bool{} && told != [roles]bool{true, true, true}:
		return invalid("If one task-type is non-null, all must be non-null.")
	case req.MemberEpoch != joining && req.Topology != nil:
		return invalid("Topology can only be provided when (re-)joining.")
	case req.MemberEpoch != joining:
		return nil
	case req.RebalanceTimeoutMillis == -1:
		return invalid("RebalanceTimeoutMs must be provided in first request.")
	case len(req.ActiveTasks)+len(req.StandbyTasks) > 0:
		return invalid("ActiveTasks and StandbyTasks must be empty when (re-)joining.")
	case req.Topology == nil:
		return invalid("Topology must be non-null when (re-)joining.")
	}
	return checkSentTopology(req.Topology)
}

// selfBytesMax limits what a member says about itself, since the others get much of it.
const selfBytesMax = 16 << 10

func selfBytes(req *kmsg.StreamsGroupHeartbeatRequest) int {
	n := len(req.MemberID)
	for _, s := range []*string{req.RackID, req.ProcessID} {
		if s != nil {
			n += len(*s)
		}
	}
	if req.UserEndpoint != nil {
		n += len(req.UserEndpoint.Host)
	}
	for _, t := range req.ClientTags {
		n += int(size(t.Key, t.Value))
	}
	return n
}

// streamsGroup returns a streams group. If the member joins, it may also return an empty classic
// group, which can become a streams group, or nil for a new group.
func (c *core) streamsGroup(id string, join bool) (*group, *refusal) {
	g := c.groups[id]
	switch {
	case g == nil && join:
		return nil, nil
	case g == nil:
		return nil, refuse(kerr.GroupIDNotFound, "Streams group %s not found.", id)
	case g.state == dead:
		return nil, refusalOf(kerr.CoordinatorNotAvailable.Code)
	case g.streams() == nil && !(join && g.classic() != nil && g.state == empty):
		return nil, refuse(kerr.GroupIDNotFound, "Group %s is not a streams group.", id)
	}
	return g, nil
}

// attendStreams handles a heartbeat of a member, or of a new one. It changes nothing until it is
// certain that it will not refuse the heartbeat.
func (c *core) attendStreams(g *group, now time.Time, cl Client, req *kmsg.StreamsGroupHeartbeatRequest, r *StreamsAnswer) (*streamsGroup, *refusal) {
	s := newStreams(now)
	if g != nil && g.streams() != nil {
		s = g.streams().streams
	}
	have, told := ownedTasks(req)
	m, no := s.admit(req, have, told, c.cfg.StreamsMembersMax)
	if no != nil {
		return nil, no
	}
	t, no := s.topologyFor(req)
	if no != nil {
		return nil, no
	}
	p, no := s.planFor(c.cfg.Topics, t)
	if no != nil {
		return nil, no
	}
	if no := p.check(have); no != nil {
		return nil, no
	}
	if no := c.streamsFit(cl, s, m, t, p); no != nil {
		return nil, no
	}

	group := c.toStreams(g, now, cl, req.Group, s) // from here on, s is the state of this group
	g = group.g
	changed := group.hear(now, m, cl, req)
	if s.topology != t {
		g.grow(topologyBytes(t) - topologyBytes(s.topology))
		dropTopologyTags(t)
		s.topology = t
		g.touch(streamsTopologyKey, "")
	}
	group.advance(now, cl, p, changed)
	epoch, target := s.targetEpoch, m.target
	if now.Before(s.delayed) {
		epoch, target = max(1, epoch), tasks{}
		r.tell(statusDelayed, "Assignment delayed due to the configured initial rebalance delay.")
	}
	before := m.has
	if s.reconcile(m, epoch, target, have, told) {
		g.memoryBudget.set(&m.charge, m.client.payer(), m.bytes())
		g.touch(streamsCurrentKey, m.id)
		if m.actBy = (time.Time{}); m.state == memberUnrevoked {
			m.actBy = now.Add(m.rebalance)
			c.alarms.Set(g, m.actBy)
		}
	}
	m.session = now.Add(c.cfg.streamsSession(g.id))
	c.alarms.Set(g, m.session)
	if len(g.touched) > 0 { // most heartbeats change nothing, and this passes over all members
		group.settle(now)
	}
	if req.ShutdownApplication && s.shutdown == "" {
		s.shutdown = m.id
	}
	group.answer(m, req, r, req.MemberEpoch == joining || !before.equal(m.has))
	r.TopologyDescriptionRequired = s.askForDescription(now, req.Version, m)
	return group, nil
}

// streamsFit refuses a member or a topology that would make a group too large.
func (c *core) streamsFit(cl Client, s *streams, m *streamsMember, t *topology, p *plan) *refusal {
	if s.members[m.id] == nil && !p.assignable(t, len(s.members)+1) {
		return refuse(kerr.GroupMaxSizeReached, tooLargeToAssign, assignStepsMax)
	}
	more := int64(0)
	if t != s.topology { // few heartbeats have a new one
		more = topologyBytes(t) - topologyBytes(s.topology)
	}
	if len(s.members) == 0 {
		more += assignedBytes * int64(p.count(t, 0))
	}
	if !c.memoryBudget.fits(cl.payer(), more) {
		return errBudgetExceeded
	}
	return nil
}

// admit returns the member that sends a heartbeat, or a new one that is not in the group yet.
func (s *streams) admit(req *kmsg.StreamsGroupHeartbeatRequest, have tasks, told bool, membersMax int) (*streamsMember, *refusal) {
	m := s.members[req.MemberID]
	switch {
	case m == nil && req.MemberEpoch != joining:
		return nil, refuse(kerr.UnknownMemberID, "Member %s is not a member of group %s.", req.MemberID, req.Group)
	case m == nil && len(s.members) >= membersMax:
		return nil, refuse(kerr.GroupMaxSizeReached, "The streams group has reached its maximum capacity of %d members.", membersMax)
	case m == nil:
		return &streamsMember{id: req.MemberID, topology: noEpoch}, nil
	case req.MemberEpoch == joining, req.MemberEpoch == m.epoch,
		req.MemberEpoch == m.previous && req.MemberEpoch < m.epoch && told && have.within(m.has): // the member did not get the last answer
		return m, nil
	}
	return nil, refuse(kerr.FencedMemberEpoch,
		"The member's epoch is %d, the group coordinator's for it %d. The member must abandon all its tasks and rejoin.", req.MemberEpoch, m.epoch)
}

// topologyFor returns the topology of the group after a heartbeat. The first member sends it. A
// member with an older one may join, and its answer says that it is outdated.
func (s *streams) topologyFor(req *kmsg.StreamsGroupHeartbeatRequest) (*topology, *refusal) {
	switch t := req.Topology; {
	case s.topology == nil && t == nil: // its record could not be decoded
		return nil, refuse(kerr.UnknownMemberID, "The group has no topology: the member must rejoin.")
	case s.topology == nil:
		return t, nil
	case t != nil && t.Epoch >= s.topology.Epoch && !sameTopology(t, s.topology):
		return nil, refuse(kerr.InvalidRequest, "Topology updates are not supported yet.")
	}
	return s.topology, nil
}

// planFor makes a new plan if the topics of the topology have changed since the last one.
func (s *streams) planFor(topics Topics, t *topology) (*plan, *refusal) {
	version, hash := uint64(0), uint64(0)
	if topics != nil {
		version = topics.Version()
	}
	if s.plan != nil && s.seen == version {
		return s.plan, nil
	}
	if topics != nil {
		hash = hashTopics(needs(t), topics)
	}
	if s.plan == nil || hash != s.plan.hash {
		p, no := planTopology(t, topics)
		if no != nil {
			return nil, no
		}
		p.hash, s.plan = hash, p
	}
	s.seen = version
	return s.plan, nil
}

// check returns an error if a member has tasks that are not in the topology.
func (p *plan) check(have tasks) *refusal {
	if p.why != nil {
		return nil
	}
	for _, list := range have {
		for _, t := range list {
			switch n, ok := p.tasks[t.subtopology]; {
			case !ok:
				return refuse(kerr.InvalidRequest, "Subtopology %s does not exist in the topology.", t.subtopology)
			case t.partition < 0 || t.partition >= n:
				return refuse(kerr.InvalidRequest, "Task %d for subtopology %s is invalid. Number of tasks for this subtopology: %d",
					t.partition, t.subtopology, n)
			}
		}
	}
	return nil
}

// toStreams makes the group a streams group, if it is not one yet. It keeps its committed offsets.
func (c *core) toStreams(g *group, now time.Time, cl Client, id string, s *streams) *streamsGroup {
	if g == nil {
		g = c.newGroup(id, cl.payer(), now)
	}
	if is := g.streams(); is != nil {
		return is
	}
	if g.recorded() {
		g.touch(groupKeyVersion, "")
	}
	is := &streamsGroup{c, g, s}
	g.speak(is, streamsProtocolType)
	return is
}

// toClassic makes a streams group without members a classic group. It keeps its offsets.
func (s *streamsGroup) toClassic(now time.Time) {
	s.g.grow(-topologyBytes(s.topology) - s.description.bytes)
	for _, k := range s.g.protocol.ownKeys() {
		s.g.touch(k.kind, k.name)
	}
	s.g.speak(&classicGroup{s.c, s.g, newClassic(s.g.memoryBudget)}, "")
	s.c.persist(s.g, now, func(time.Time, int16) {}) // if the write fails, it is repeated
}

// hear stores what a heartbeat says about its member, and reports whether anything changed.
func (s *streamsGroup) hear(now time.Time, m *streamsMember, cl Client, req *kmsg.StreamsGroupHeartbeatRequest) (changed bool) {
	next := m.after(cl, req)
	_, known := s.members[m.id]
	if known && next.says(m) {
		return false
	}
	*m = next
	if !known {
		if len(s.members) == 0 {
			s.delayed = now.Add(s.c.cfg.streamsDelay(s.g.id))
		}
		s.members[m.id] = m
		s.touchMember(m.id)
	}
	s.g.memoryBudget.set(&m.charge, m.client.payer(), m.bytes())
	s.g.touch(streamsMemberKey, m.id)
	return true
}

// after returns a copy of the member with what a heartbeat says about it.
func (m *streamsMember) after(cl Client, req *kmsg.StreamsGroupHeartbeatRequest) streamsMember {
	next := *m
	next.client = cl.name()
	if req.RackID != nil {
		next.rack = req.RackID
	}
	if req.RebalanceTimeoutMillis != -1 {
		next.rebalance = time.Duration(req.RebalanceTimeoutMillis) * time.Millisecond
	}
	if req.Topology != nil {
		next.topology = req.Topology.Epoch
	}
	if req.ProcessID != nil {
		next.process = *req.ProcessID
	}
	if e := req.UserEndpoint; e != nil {
		next.endpoint = &endpoint{e.Host, e.Port}
	}
	if req.ClientTags != nil {
		next.tags = nil
		for _, t := range req.ClientTags {
			next.tags = append(next.tags, keyValue{t.Key, t.Value})
		}
		slices.SortFunc(next.tags, func(a, b keyValue) int { return strings.Compare(a.key, b.key) })
	}
	return next
}

// streamsBeatBytes returns what the properties of a member take after a heartbeat.
func (c *core) streamsBeatBytes(cl Client, req *kmsg.StreamsGroupHeartbeatRequest) int64 {
	m := &streamsMember{}
	if g := c.groups[req.Group]; g != nil && g.streams() != nil {
		m = cmp.Or(g.streams().members[req.MemberID], m)
	}
	next := m.after(cl, req)
	return next.propertyBytes()
}

func (s *streamsGroup) touchMember(id string) {
	s.g.touch(streamsMemberKey, id)
	s.g.touch(streamsTargetKey, id)
	s.g.touch(streamsCurrentKey, id)
}

// advance raises the group's epoch if members, topics or settings have changed. If the epoch is
// newer than the targets, it makes new ones.
func (s *streamsGroup) advance(now time.Time, cl Client, p *plan, changed bool) {
	validated, standbys := noEpoch, s.c.cfg.streamsStandbys(s.g.id)
	if p.why == nil {
		validated = s.topology.Epoch
	}
	if changed || p.hash != s.hash || validated != s.validated || standbys != s.standbys {
		s.hash, s.validated, s.standbys = p.hash, validated, standbys
		s.raise()
	}
	if s.epoch <= s.targetEpoch || now.Before(s.delayed) || now.Before(s.restUntil) || !p.assignable(s.topology, len(s.members)) {
		return
	}
	if tasks := p.count(s.topology, s.copies()); s.g.mayAssign(now, s.c.cfg.Log, cl, tasks+s.surplus()) {
		s.retarget(p)
		s.restUntil = now.Add(assignRest(tasks, len(s.members)))
	}
}

// raise begins a new epoch. The first one is 2: members have epoch 1 while they wait for the first
// targets.
func (s *streamsGroup) raise() {
	s.epoch = max(2, s.epoch+1)
	s.g.touch(streamsEpochKey, "")
}

// depart handles the last heartbeat of a member.
func (s *streamsGroup) depart(now time.Time, req *kmsg.StreamsGroupHeartbeatRequest, r *StreamsAnswer) *refusal {
	m := s.members[req.MemberID]
	if m == nil {
		return refuse(kerr.UnknownMemberID, "Member %s is not a member of group %s.", req.MemberID, req.Group)
	}
	if req.ShutdownApplication && s.shutdown == "" {
		s.shutdown = m.id
	}
	r.MemberID, r.MemberEpoch = m.id, req.MemberEpoch
	s.fence(now, m)
	return nil
}

// fence removes members. The others get new targets with the next heartbeat of one of them.
func (s *streamsGroup) fence(now time.Time, gone ...*streamsMember) {
	if len(gone) == 0 {
		return
	}
	for _, m := range gone {
		shrink.DeleteKey(&s.members, m.id, &s.deletedMembers)
		s.g.memoryBudget.free(&m.charge)
		s.touchMember(m.id)
		s.endpoints += int32(flag(m.endpoint != nil))
	}
	if len(s.members) == 0 {
		s.shutdown = ""
	}
	s.raise()
	s.settle(now)
}

func (s *streamsGroup) settle(now time.Time) {
	if state := s.state(); state != s.g.state {
		s.g.enter(state, now)
	}
}
