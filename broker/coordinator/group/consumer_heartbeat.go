package group

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// ConsumerGroupHeartbeat (KIP-848): a member joins, stays, changes its subscription and leaves with
// one request. Every heartbeat runs the same steps:
//
//	beat ▸ checkBeat ▸ consumerGroup ─┬─▸ attend: admit, hear, advance, reconcile, heard ─┬─▸ persist ▸ answer
//	                                  └─▸ depart: the member leaves ──────────────────────┘
//
//	admit       finds the member by id, instance id and epoch, or adds it
//	hear        stores its subscription and other properties
//	advance     raises the group's epoch and makes new targets, if members or topics changed
//	reconcile   moves this member one step towards its target (consumers.go has the picture)
//	heard       extends its session

// Special values in the field for the member's epoch.
const (
	joining int32 = 0
	leaving int32 = -1
)

// memberIDVersion is the ConsumerGroupHeartbeat version from which clients generate their own
// member ids (KIP-1082).
const memberIDVersion = 1

// subscriptionBytesMax bounds the size of a member's topic names: they are part of one record in
// the group's partition.
const subscriptionBytesMax = 512 << 10

// beat handles ConsumerGroupHeartbeat. It changes the group at once, and answers when the records
// of the change are committed (persist.go).
func (c *core) beat(now time.Time, cl Client, req *kmsg.ConsumerGroupHeartbeatRequest, reply func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.ConsumerGroupHeartbeatResponse)
	done := func(no *refusal) {
		if no != nil {
			r = req.ResponseKind().(*kmsg.ConsumerGroupHeartbeatResponse)
			r.ErrorCode, r.ErrorMessage = no.code, no.message()
		}
		c.answer(reply, r)
	}
	no := c.checkBeat(cl, req)
	if no == nil && req.MemberEpoch >= joining { // a member that leaves does not retry
		no = c.checkWaiting(now, req.Group, req.MemberID)
	}
	if no == nil {
		no = c.hasRoom(cl, req.Group, req.MemberID, req.InstanceID, c.beatBytes(cl, req))
	}
	var s *consumerGroup
	if no == nil {
		s, no = c.consumerGroup(now, cl, req.Group, req.MemberEpoch == joining)
	}
	if no == nil && req.MemberEpoch < joining {
		no = s.depart(now, req, r)
	} else if no == nil {
		no = s.attend(now, cl, req, r)
	}
	if no != nil {
		// The answer depends on no record. But consumerGroup may have created the group for this request,
		// or turned a classic group into it, and that must be written or removed.
		done(no)
		if s != nil {
			c.persist(s.g, now, func(time.Time, int16) { c.dropUnused(s.g) })
		}
		return
	}
	bytes := 0
	if r.Assignment != nil {
		for _, t := range r.Assignment.Topics {
			bytes += answerTopicBytes + 4*cap(t.Partitions)
		}
	}
	c.persistAnswer(s.g, now, int64(bytes), func(code int16) { done(refusalOf(code)) })
}

// checkBeat checks the fields that do not depend on the group. The messages are Kafka's where Kafka
// has the same check.
func (c *core) checkBeat(cl Client, req *kmsg.ConsumerGroupHeartbeatRequest) *refusal {
	if code := c.blocked(req.Group); code != 0 {
		return refusalOf(code)
	}
	invalid := func(why string) *refusal { return refuse(kerr.InvalidRequest, "%s", why) }
	blank := func(s *string) bool { return s != nil && strings.TrimSpace(*s) == "" }
	size := 0
	for _, t := range req.SubscribedTopicNames {
		size += len(t)
	}
	switch {
	case blank(req.InstanceID):
		return invalid("InstanceId can't be empty.")
	case blank(req.RackID):
		return invalid("RackId can't be empty.")
	case strings.TrimSpace(req.MemberID) == "" && (req.MemberEpoch != joining || req.Version >= memberIDVersion):
		return invalid("MemberId can't be empty.")
	case req.MemberEpoch < staticAway:
		return invalid("MemberEpoch is invalid.")
	case req.MemberEpoch == staticAway && req.InstanceID == nil:
		return invalid("InstanceId can't be null when a static member leaves for a while.")
	case size > subscriptionBytesMax:
		return invalid("The names of the subscribed topics take more than 512 KiB: subscribe with a regular expression.")
	case req.MemberEpoch == joining && req.RebalanceTimeoutMillis == -1:
		return invalid("RebalanceTimeoutMs must be provided in first request.")
	case req.MemberEpoch == joining && (req.Topics == nil || len(req.Topics) > 0):
		return invalid("TopicPartitions must be empty when (re-)joining.")
	case req.MemberEpoch == joining && req.SubscribedTopicNames == nil && req.SubscribedTopicRegex == nil:
		return invalid("SubscribedTopicNames or SubscribedTopicRegex must be set when (re-)joining.")
	}
	if a := req.ServerAssignor; a != nil {
		if _, known := assignorOf(*a); !known || *a == "" {
			return refuse(kerr.UnsupportedAssignor, "ServerAssignor %s is not supported. Supported assignors: %s, %s.", *a, assignorUniform, assignorRange)
		}
	}
	if e := req.SubscribedTopicRegex; e != nil && *e != "" {
		if err := c.checkExpression(cl, *e); err != nil {
			return refuse(kerr.InvalidRegularExpression, "SubscribedTopicRegex `%s` is not a valid regular expression: %v.", *e, err)
		}
	}
	return c.checkIDs(req.Group, req.MemberID, req.InstanceID)
}

// beatBytes returns what the properties of a member take after a heartbeat, and what its
// subscription adds to the group. The member keeps the properties that the heartbeat leaves out.
func (c *core) beatBytes(cl Client, req *kmsg.ConsumerGroupHeartbeatRequest) int64 {
	g, m, topics := c.groups[req.Group], &consumer{}, req.SubscribedTopicNames
	added := c.cfg.addedBytes(cl, g, topics, req.SubscribedTopicRegex)
	if g != nil && g.consumers() != nil {
		m = cmp.Or(g.consumers().members[req.MemberID], m)
	}
	if topics == nil {
		topics = m.topics
	}
	regex, assignor := cmp.Or(req.SubscribedTopicRegex, &m.regex), cmp.Or(req.ServerAssignor, &m.assignor)
	return added + size(topics...) + size(*regex, *assignor) + sizeOf(cmp.Or(req.RackID, m.rack))
}

// consumerGroup returns a group of the consumer protocol. If create is set, it creates a missing
// group, and upgrades a group of the classic protocol.
func (c *core) consumerGroup(now time.Time, cl Client, id string, create bool) (*consumerGroup, *refusal) {
	g := c.groups[id]
	switch {
	case g == nil && !create:
		return nil, refuse(kerr.GroupIDNotFound, "Consumer group %s not found.", id)
	case g == nil:
		g = c.newGroup(id, cl.payer(), now)
	case g.state == dead:
		return nil, refusalOf(kerr.CoordinatorNotAvailable.Code)
	case g.consumers() != nil:
		return g.consumers(), nil
	case !create, g.classic() == nil: // only a member that joins may change a group's protocol
		return nil, refuse(kerr.GroupIDNotFound, "Group %s is not a consumer group.", id)
	}
	if no := c.upgrade(g, now, cl); no != nil {
		return nil, no
	}
	return g.consumers(), nil
}

// attend handles the heartbeat of a member that joins or stays.
func (s *consumerGroup) attend(now time.Time, cl Client, req *kmsg.ConsumerGroupHeartbeatRequest, r *kmsg.ConsumerGroupHeartbeatResponse) *refusal {
	if no := s.checkSubscription(cl, req.MemberID, req.InstanceID, req.SubscribedTopicNames, req.SubscribedTopicRegex); no != nil {
		return no
	}
	have, told := owned(req)
	members := len(s.members)
	m, no := s.admit(req, have, told)
	if no != nil {
		return no
	}
	// A new member or another subscription changes the targets of all.
	changed := s.hear(m, cl, req) || len(s.members) > members
	before := m.held
	s.advance(now, cl, changed)
	s.reconcile(now, m, have, told)
	s.heard(now, m)
	if len(s.g.touched) > 0 { // settle checks all members, which is too slow for every heartbeat of a large group
		s.settle(now)
	}

	// The answer has the assignment if it changed. A heartbeat with all fields asks for it in any
	// case: the client sends one when it joins, and after an error, when it does not know what it
	// missed.
	full := req.MemberEpoch == joining || told && req.RebalanceTimeoutMillis != -1 && (req.SubscribedTopicNames != nil || req.SubscribedTopicRegex != nil)
	r.MemberID, r.MemberEpoch = &m.id, m.epoch
	r.HeartbeatIntervalMillis = int32(s.c.cfg.consumerHeartbeat(s.g.id).Milliseconds())
	if full || !slices.EqualFunc(before, m.held, func(a, b ownedPartition) bool { return a.ref == b.ref }) {
		r.Assignment = assignmentOf(m)
	}
	return nil
}

func assignmentOf(m *consumer) *kmsg.ConsumerGroupHeartbeatResponseAssignment {
	a := &kmsg.ConsumerGroupHeartbeatResponseAssignment{Topics: []kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{}}
	byTopic(m.held, refOfHolding, func(topic record.TopicID, some []ownedPartition) {
		t := kmsg.ConsumerGroupHeartbeatResponseAssignmentTopic{TopicID: topic}
		for _, h := range some {
			t.Partitions = append(t.Partitions, h.partition)
		}
		a.Topics = append(a.Topics, t)
	})
	return a
}

// admit returns the member that sent a heartbeat, and adds it if it is new.
func (s *consumerGroup) admit(req *kmsg.ConsumerGroupHeartbeatRequest, have []ref, told bool) (*consumer, *refusal) {
	id := req.MemberID
	if no := s.full(id); no != nil {
		return nil, no
	}
	if id == "" {
		id = s.c.cfg.newMemberID("consumer")
	}
	m := s.members[id]
	if req.InstanceID != nil {
		was, no := s.static(id, *req.InstanceID, req.MemberEpoch == joining)
		switch {
		case no != nil:
			return nil, no
		case was != nil && was.id == id && was.epoch != staticAway:
			m = was
		case was != nil && was.epoch != staticAway && was.classic == nil:
			// Another client with this instance id is running. It must leave first, or its session must end.
			return nil, refuse(kerr.UnreleasedInstanceID,
				"Static member %s with instance id %s cannot join the group because the instance id is owned by %s member.",
				id, *req.InstanceID, was.id)
		case was != nil && was.epoch == staticAway && req.MemberEpoch != joining:
			// This heartbeat was sent before the member left. It must not bring the member back: the
			// restarted client would have to wait for the end of its session.
			return nil, was.fenced(req.MemberEpoch)
		case was != nil && m != nil && m != was:
			return nil, refuse(kerr.InvalidRequest, "MemberId %s belongs to another member of the group. Join with a new id.", id)
		case was != nil:
			// The member said that it would be back, or it spoke the classic protocol, which has no such
			// message.
			return s.replace(was, id), nil
		}
	}
	switch {
	case m != nil:
		return m, m.checkEpoch(req.MemberEpoch, have, told)
	case req.MemberEpoch != joining:
		return nil, refuse(kerr.UnknownMemberID, "Member %s is not a member of group %s.", id, s.g.id)
	}
	return s.welcome(id, req.InstanceID), nil
}

// full refuses a new member of a full group.
func (s *consumerGroup) full(id string) *refusal {
	if len(s.members) >= s.c.cfg.ConsumersMax && s.members[id] == nil {
		return refuse(kerr.GroupMaxSizeReached, "The consumer group has reached its maximum capacity of %d members.", s.c.cfg.ConsumersMax)
	}
	return nil
}

// static returns the member with an instance id, or nil if there is none. A sender that joins may
// have another member id than that member; any other sender must have the same one, or it is
// fenced.
func (s *consumers) static(id, instance string, joins bool) (*consumer, *refusal) {
	was := s.instances[instance]
	switch {
	case was == nil && !joins:
		return nil, refuse(kerr.UnknownMemberID, "Instance id %s is unknown.", instance)
	case was != nil && was.id != id && !joins:
		return nil, refuse(kerr.FencedInstanceID, "Static member %s with instance id %s was fenced by member %s.", id, instance, was.id)
	}
	return was, nil
}

// welcome adds a new member.
func (s *consumerGroup) welcome(id string, instance *string) *consumer {
	m := &consumer{id: id, instance: instance}
	s.add(m)
	s.touchMember(id)
	return m
}

// checkEpoch checks the epoch that a member names. Besides the current epoch it accepts the one
// before, because the answer with the current one may be lost. Then the member must list its
// partitions, and all of them must still be its own.
func (m *consumer) checkEpoch(epoch int32, have []ref, told bool) *refusal {
	switch {
	case epoch == joining, epoch == m.epoch, epoch == m.previous && epoch < m.epoch && told && m.holds(have):
		return nil
	}
	return m.fenced(epoch)
}

// replace replaces a static member that restarted with its new self. The new one inherits the
// partitions and the target, so no other member is affected. It starts at epoch 0, and reconcile
// moves it to the target's epoch.
func (s *consumerGroup) replace(was *consumer, id string) *consumer {
	// Count the subscription once more meanwhile, so that the member's pattern keeps its topics.
	s.subscribe(was, +1)
	defer s.subscribe(was, -1)
	s.remove(was)
	s.touchMember(was.id)
	m := *was
	m.id, m.epoch, m.previous, m.state, m.revoking, m.classic = id, 0, 0, memberStable, nil, nil
	s.add(&m)
	s.touchMember(id)
	return &m
}

func (s *consumerGroup) touchMember(id string) {
	s.g.touch(memberKey, id)
	s.g.touch(targetKey, id)
	s.g.touch(currentKey, id)
}

// hear stores the properties in a heartbeat, and reports whether the member's subscription changed.
// Fields that are null or -1 did not change since the last heartbeat.
func (s *consumerGroup) hear(m *consumer, cl Client, req *kmsg.ConsumerGroupHeartbeatRequest) (resubscribed bool) {
	next := *m
	next.client, next.classic = cl.name(), nil
	if req.RackID != nil {
		next.rack = req.RackID
	}
	if req.RebalanceTimeoutMillis != -1 {
		next.rebalance = time.Duration(req.RebalanceTimeoutMillis) * time.Millisecond
	}
	if req.ServerAssignor != nil {
		next.assignor = *req.ServerAssignor
	}
	if req.SubscribedTopicNames != nil {
		next.topics = uniqueNames(req.SubscribedTopicNames)
	}
	if req.SubscribedTopicRegex != nil {
		next.regex = *req.SubscribedTopicRegex
	}
	return s.change(m, &next)
}

// change replaces a member's properties, and reports whether its subscription changed. Without any
// change it touches no record, so that most heartbeats write nothing.
func (s *consumerGroup) change(m, next *consumer) (resubscribed bool) {
	resubscribed = next.regex != m.regex || !slices.Equal(next.topics, m.topics)
	if !resubscribed && next.client.ID == m.client.ID && next.client.Host == m.client.Host && next.rebalance == m.rebalance && next.assignor == m.assignor &&
		equal(next.rack, m.rack) && next.classic.equal(m.classic) {
		return false
	}
	if resubscribed {
		s.subscribe(next, +1) // first, so that a pattern in both subscriptions keeps its topics
		s.subscribe(m, -1)
		s.dropPattern(m.regex)
	}
	m.client, m.rack, m.rebalance, m.assignor, m.classic = next.client, next.rack, next.rebalance, next.assignor, next.classic
	m.topics, m.regex = next.topics, next.regex
	s.g.memoryBudget.set(&m.charge, m.client.payer(), m.bytes())
	s.g.touch(memberKey, m.id)
	return resubscribed
}

// dropPattern removes the record of a regular expression if no member uses it.
func (s *consumerGroup) dropPattern(expression string) {
	if expression != "" && s.patterns[expression] == nil {
		s.g.touch(patternKey, expression)
	}
}

func equal(a, b *string) bool { return a == b || a != nil && b != nil && *a == *b }

// fenced refuses a member that names another epoch than its own.
func (m *consumer) fenced(epoch int32) *refusal {
	return refuse(kerr.FencedMemberEpoch,
		"The member's epoch is %d, the group coordinator's for it %d. The member must abandon all its partitions and rejoin.", epoch, m.epoch)
}
