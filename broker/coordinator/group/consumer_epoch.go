package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The epochs of a group of the consumer protocol:
//
//	group epoch     rises with each change of members, subscriptions or topics
//	target epoch    the group epoch for which the targets were made; lower while new targets are due
//	member epoch    the target epoch that a member has reached; lower until its heartbeats bring it there

// advance raises the group's epoch if a member or the topics changed, and makes new targets if the
// epoch is higher than that of the last ones.
func (s *consumerGroup) advance(now time.Time, cl Client, changed bool) {
	if s.refresh(now, cl, changed) || changed {
		s.raise()
	}
	if s.epoch > s.targetEpoch && !now.Before(s.restUntil) && s.g.mayAssign(now, s.c.cfg.Log, cl, partitionsIn(s.c.cfg.Topics, s.readTopics())+s.surplus()) {
		s.retarget()
		if n := len(s.members); n >= largeGroup {
			s.restUntil = now.Add(time.Duration(n) * targetRest)
		}
	}
}

const (
	// targetRest is the pause after new targets, for each member of a large group. The cost of targets
	// grows with the number of members. If thousands join at once, new targets for each of them would
	// keep the coordinator from all other work. The first heartbeat after the pause makes targets for
	// all members that joined during it.
	targetRest = 20 * time.Microsecond
	largeGroup = 100
)

// raise starts a new epoch of the group.
func (s *consumerGroup) raise() {
	s.epoch++
	s.g.touch(epochKey, "")
}

// reconcile moves a member towards its target. If the member must give partitions up, it gets a
// deadline: others wait for these partitions, so due removes a member that keeps them
// longer than its rebalance timeout.
func (s *consumerGroup) reconcile(now time.Time, m *consumer, have []ref, told bool) {
	if !s.consumers.reconcile(m, have, told) {
		return
	}
	s.g.touch(currentKey, m.id)
	// A member of the classic protocol gets its deadline when it is told to join again (expectJoin).
	m.actBy = time.Time{}
	if m.state == memberUnrevoked && m.classic == nil {
		m.actBy = now.Add(m.rebalance)
		s.c.alarms.Set(s.g, m.actBy)
	}
}

// depart handles the last heartbeat of a member, which leaves for good or, if it is static, for a
// while.
func (s *consumerGroup) depart(now time.Time, req *kmsg.ConsumerGroupHeartbeatRequest, r *kmsg.ConsumerGroupHeartbeatResponse) *refusal {
	m := s.members[req.MemberID]
	if req.InstanceID != nil {
		static, no := s.static(req.MemberID, *req.InstanceID, false)
		if no != nil {
			return no
		}
		m = static
	}
	if m == nil {
		return refuse(kerr.UnknownMemberID, "Member %s is not a member of group %s.", req.MemberID, s.g.id)
	}
	r.MemberID, r.MemberEpoch = &m.id, req.MemberEpoch
	if req.MemberEpoch == staticAway {
		// The member keeps its place and its partitions until its session ends. It has stopped reading,
		// so the partitions that it had to give up are free.
		s.disown(m)
		m.epoch, m.revoking, m.actBy = staticAway, nil, time.Time{}
		s.own(m)
		s.g.touch(currentKey, m.id)
		return nil
	}
	s.fence(now, m)
	return nil
}

// fence removes members. The others get new targets with the next heartbeat of any of them. If all
// of them speak the classic protocol, the group becomes a classic one, unless it is too large.
func (s *consumerGroup) fence(now time.Time, gone ...*consumer) {
	if len(gone) == 0 {
		return
	}
	for _, m := range gone {
		s.remove(m)
		s.touchMember(m.id)
		s.dropPattern(m.regex)
	}
	if len(s.members) > 0 && s.modern() == 0 && s.fitsClassicRecord() {
		s.downgrade(now)
		return
	}
	// Topics that only the removed members read are gone from the subscriptions, so the hash changes.
	// The next heartbeat updates it without raising the epoch again. The hash can read each partition
	// of the cluster, and only requests wait for their user's turn.
	s.hashPending = true
	s.raise()
	s.settle(now)
}

// settle updates the group's state, which follows from its members and epochs.
func (s *consumerGroup) settle(now time.Time) {
	if state := s.state(); state != s.g.state {
		s.g.enter(state, now)
	}
}
