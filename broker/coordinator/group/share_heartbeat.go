package group

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/shrink"
	"tidewater/internal/record"
)

// shareBeat handles ShareGroupHeartbeat. Like beat, it changes the group at once, and answers when
// the records are committed.
func (c *core) shareBeat(now time.Time, cl Client, req *kmsg.ShareGroupHeartbeatRequest, reply func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.ShareGroupHeartbeatResponse)
	done := func(no *refusal) {
		if no != nil {
			r = req.ResponseKind().(*kmsg.ShareGroupHeartbeatResponse)
			r.ErrorCode, r.ErrorMessage = no.code, no.message()
		}
		c.answer(reply, r)
	}
	no := c.checkShareBeat(req)
	if no == nil && req.MemberEpoch >= joining { // a member that leaves does not retry
		no = c.checkWaiting(now, req.GroupID, req.MemberID)
	}
	if no == nil {
		no = c.hasRoom(cl, req.GroupID, req.MemberID, nil, c.shareBeatBytes(cl, req))
	}
	var s *shareGroup
	if no == nil {
		s, no = c.shareGroup(now, cl, req.GroupID, req.MemberEpoch == joining)
	}
	if no == nil && req.MemberEpoch == leaving {
		no = s.depart(now, req, r)
	} else if no == nil {
		no = s.attend(now, cl, req, r)
	}
	if no != nil {
		done(no)
		return
	}
	bytes := 0
	if r.Assignment != nil {
		for _, t := range r.Assignment.TopicPartitions {
			bytes += answerTopicBytes + 4*cap(t.Partitions)
		}
	}
	c.persistAnswer(s.g, now, int64(bytes), func(code int16) { done(refusalOf(code)) })
}

func (c *core) checkShareBeat(req *kmsg.ShareGroupHeartbeatRequest) *refusal {
	if no := c.shareBlocked(req.GroupID); no != nil {
		return no
	}
	size := 0
	for _, t := range req.SubscribedTopicNames {
		size += len(t)
	}
	switch {
	case strings.TrimSpace(req.MemberID) == "":
		return refuse(kerr.InvalidRequest, "MemberId can't be empty.")
	case req.RackID != nil && strings.TrimSpace(*req.RackID) == "":
		return refuse(kerr.InvalidRequest, "RackId can't be empty.")
	case req.MemberEpoch < leaving:
		return refuse(kerr.InvalidRequest, "MemberEpoch is invalid.")
	case req.MemberEpoch == joining && len(req.SubscribedTopicNames) == 0:
		return refuse(kerr.InvalidRequest, "SubscribedTopicNames must be set in first request.")
	case size > subscriptionBytesMax:
		return refuse(kerr.InvalidRequest, "The names of the subscribed topics take more than 512 KiB.")
	}
	return c.checkShareSubscription(req.GroupID, req.MemberID, req.SubscribedTopicNames)
}

// shareBeatBytes is beatBytes for a member of a share group.
func (c *core) shareBeatBytes(cl Client, req *kmsg.ShareGroupHeartbeatRequest) int64 {
	g, m, topics := c.groups[req.GroupID], &shareMember{}, req.SubscribedTopicNames
	added := c.cfg.addedBytes(cl, g, topics, nil)
	if g != nil && g.shares() != nil {
		m = cmp.Or(g.shares().members[req.MemberID], m)
	}
	if topics == nil {
		topics = m.topics
	}
	return added + size(topics...) + sizeOf(cmp.Or(req.RackID, m.rack))
}

// shareBlocked is blocked for requests about share groups.
func (c *core) shareBlocked(id string) *refusal {
	return refusalOf(c.blocked(id))
}

// shareGroup returns a share group. With create, it creates a missing one.
func (c *core) shareGroup(now time.Time, cl Client, id string, create bool) (*shareGroup, *refusal) {
	g := c.groups[id]
	switch {
	case g == nil && !create:
		return nil, refuse(kerr.GroupIDNotFound, "Share group %s not found.", id)
	case g == nil:
		g = c.newGroup(id, cl.payer(), now)
		g.speak(&shareGroup{c, g, newShares()}, shareProtocolType)
	case g.state == dead:
		return nil, refusalOf(kerr.CoordinatorNotAvailable.Code)
	case g.shares() == nil:
		return nil, refuse(kerr.GroupIDNotFound, "Group %s is not a share group.", id)
	}
	return g.shares(), nil
}

// attend handles a heartbeat of a member, or of a new one.
func (s *shareGroup) attend(now time.Time, cl Client, req *kmsg.ShareGroupHeartbeatRequest, r *kmsg.ShareGroupHeartbeatResponse) *refusal {
	m := s.members[req.MemberID]
	switch {
	case m == nil && req.MemberEpoch != joining:
		return refuse(kerr.UnknownMemberID, "Member %s is not a member of group %s.", req.MemberID, s.g.id)
	case m == nil && len(s.members) >= s.c.cfg.ShareMembersMax:
		return refuse(kerr.GroupMaxSizeReached, "The share group has reached its maximum capacity of %d members.", s.c.cfg.ShareMembersMax)
	case m != nil && req.MemberEpoch != joining && req.MemberEpoch != m.epoch && req.MemberEpoch != m.previous:
		return refuse(kerr.FencedMemberEpoch, "The member's epoch is %d, the group coordinator's for it %d. "+
			"The member must abandon all its partitions and rejoin.", req.MemberEpoch, m.epoch)
	}
	fresh := m == nil
	if fresh {
		m = &shareMember{id: req.MemberID}
		s.members[m.id] = m
		s.touchMember(m.id)
	}
	changed := s.hear(m, cl, req) || fresh
	if s.topicsChanged(changed) || changed {
		s.epoch++
		s.g.touch(shareEpochKey, "")
	}
	if s.epoch > s.targetEpoch && s.g.mayAssign(now, s.c.cfg.Log, cl, s.wants(s.c.cfg.Topics)+s.surplus()) {
		s.retarget()
	}
	had := m.has
	if m.epoch != s.targetEpoch {
		m.previous, m.epoch, m.has = m.epoch, s.targetEpoch, m.target
		s.g.memoryBudget.set(&m.charge, m.client.payer(), m.bytes())
		s.g.touch(shareCurrentKey, m.id)
	}
	m.session = now.Add(s.c.cfg.shareSession(s.g.id))
	s.c.alarms.Set(s.g, m.session)
	if s.g.state != s.state() {
		s.g.enter(s.state(), now)
	}
	r.MemberID, r.MemberEpoch = &m.id, m.epoch
	r.HeartbeatIntervalMillis = int32(s.c.cfg.shareHeartbeat(s.g.id).Milliseconds())
	if req.MemberEpoch == joining || req.SubscribedTopicNames != nil || !slices.Equal(had, m.has) {
		r.Assignment = shareAssignment(m)
	}
	return nil
}

func shareAssignment(m *shareMember) *kmsg.ShareGroupHeartbeatResponseAssignment {
	a := &kmsg.ShareGroupHeartbeatResponseAssignment{}
	byTopic(m.has, refOf, func(topic record.TopicID, some []ref) {
		t := kmsg.ShareGroupHeartbeatResponseAssignmentTopicPartition{TopicID: topic}
		for _, r := range some {
			t.Partitions = append(t.Partitions, r.partition)
		}
		a.TopicPartitions = append(a.TopicPartitions, t)
	})
	return a
}

// hear stores what a heartbeat says about its member. It reports whether the member's topics have
// changed.
func (s *shareGroup) hear(m *shareMember, cl Client, req *kmsg.ShareGroupHeartbeatRequest) (resubscribed bool) {
	rack, topics := m.rack, m.topics
	if req.RackID != nil {
		rack = req.RackID
	}
	if req.SubscribedTopicNames != nil {
		topics = slices.Clone(slices.Compact(slices.Sorted(slices.Values(req.SubscribedTopicNames)))) // frees duplicates
	}
	resubscribed = !slices.Equal(topics, m.topics)
	if resubscribed || !equal(rack, m.rack) || m.client.ID != cl.ID || m.client.Host != cl.Host {
		m.rack, m.topics, m.client = rack, topics, cl.name()
		s.g.memoryBudget.set(&m.charge, m.client.payer(), m.bytes())
		s.g.touch(shareMemberKey, m.id)
	}
	return resubscribed
}

// topicsChanged reports whether the topics that a share group reads have changed since its epoch
// began. Without force it checks only if a topic of the cluster has changed.
func (s *shareGroup) topicsChanged(force bool) bool {
	if s.c.cfg.Topics == nil || s.c.cfg.Topics.Version() == s.seen && !force {
		return false
	}
	s.seen = s.c.cfg.Topics.Version()
	hash := hashTopics(s.reads(), s.c.cfg.Topics)
	changed := hash != s.hash
	s.hash = hash
	return changed
}

// depart handles the last heartbeat of a member.
func (s *shareGroup) depart(now time.Time, req *kmsg.ShareGroupHeartbeatRequest, r *kmsg.ShareGroupHeartbeatResponse) *refusal {
	m := s.members[req.MemberID]
	if m == nil {
		return refuse(kerr.UnknownMemberID, "Member %s is not a member of group %s.", req.MemberID, s.g.id)
	}
	r.MemberID, r.MemberEpoch = &m.id, req.MemberEpoch
	s.fence(now, m)
	return nil
}

// fence removes members. The others get their partitions with the next heartbeat of one of them.
func (s *shareGroup) fence(now time.Time, gone ...*shareMember) {
	if len(gone) == 0 {
		return
	}
	for _, m := range gone {
		shrink.DeleteKey(&s.members, m.id, &s.deletedMembers)
		s.g.memoryBudget.free(&m.charge)
		s.touchMember(m.id)
	}
	s.epoch++
	s.g.touch(shareEpochKey, "")
	if s.g.state != s.state() {
		s.g.enter(s.state(), now)
	}
}

func (s *shareGroup) touchMember(id string) {
	s.g.touch(shareMemberKey, id)
	s.g.touch(shareTargetKey, id)
	s.g.touch(shareCurrentKey, id)
}
