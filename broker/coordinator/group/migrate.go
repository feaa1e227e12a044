package group

import (
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A group changes its protocol while its clients are upgraded one by one:
//
//	classic group ── upgrade: the first member of the consumer protocol joins ──▸ consumer group,
//	      ▲                                                                       with members of both
//	      └───────── downgrade: the last member of the consumer protocol is gone ───────┘
//
// The group's records change with it, in several batches for a large group. A crash may leave
// records of both protocols. The classic group's record decides then: if it exists, the group is a
// classic one, and the next load removes the other records (restoreKind). So it is the last record
// that an upgrade removes, and the first one that a downgrade writes (recordKey.rank).

// upgrade turns a group of the classic protocol into one of the consumer protocol. Offsets and
// members stay. The members still speak the classic protocol, and keep their partitions until the
// broker has other targets for them.
func (c *core) upgrade(g *group, now time.Time, cl Client) *refusal {
	old := g.classic()
	if len(old.members) > 0 && (g.protocolType != consumerProtocolType || len(old.members) >= c.cfg.ConsumersMax) {
		return refuse(kerr.GroupIDNotFound, "Group %s is not a consumer group, and cannot become one.", g.id)
	}
	if !old.decodable() {
		return errSubscriptions
	}
	// Members continue with the generation as their epoch, so that their heartbeats and commits stay
	// valid. Convert all of them before anything changes, since one may be unreadable.
	s := newConsumers()
	s.memoryBudget = g.memoryBudget
	s.epoch, s.targetEpoch = old.generation, old.generation
	modern, more, owned := make([]*consumer, 0, len(old.members)), int64(0), map[ref]bool{}
	named := map[string]bool{}
	for _, m := range old.members {
		n, topics, err := c.modernize(owned, m, old)
		if err != nil {
			return refuse(kerr.GroupIDNotFound, "Cannot upgrade the classic group %s to a consumer group: what member %s says of itself is malformed: %v.",
				g.id, m.id, err)
		}
		if no := admitTopics(cl, named, topics); no != nil {
			return no
		}
		modern, more = append(modern, n), more+n.bytes()-m.charge.bytes
		// Partitions take many times the bytes that the classic protocol has for them.
		if !c.memoryBudget.fits(cl.payer(), more) {
			return errBudgetExceeded
		}
	}
	for _, n := range modern {
		s.add(n)
	}
	// Members that wait in a rebalance join again, and consumerGroup.join answers them.
	old.refuseAll(kerr.RebalanceInProgress.Code)
	if old.generation > 0 { // the classic group has a record; without its members, the new value is a tombstone
		g.touch(groupKeyVersion, "")
	}
	is := &consumerGroup{c, g, s}
	g.speak(is, consumerProtocolType)
	for _, m := range sortedByID(s.members) {
		is.touchMember(m.id)
		is.heard(now, m)
	}
	if s.epoch > 0 {
		g.touch(epochKey, "")
		g.touch(targetEpochKey, "")
	}
	is.settle(now)
	return nil
}

// admitTopics adds topics to those that a classic group names, if the client may describe them.
func admitTopics(cl Client, named map[string]bool, topics []string) *refusal {
	if no := cl.classic.admit(topics); no != nil {
		return no
	}
	for _, t := range topics {
		if named[t] = true; len(named) > groupTopicsMax {
			return errSubscriptions
		}
	}
	return nil
}

// modernize converts a member of the classic protocol. Its subscription and its assignment are in
// the messages of Kafka's consumers, which the classic protocol only passes on. owned are the
// partitions of the members before. topics are the names in both messages.
func (c *core) modernize(owned map[ref]bool, m *member, old *classicGroup) (n *consumer, topics []string, err error) {
	said, err := decodeSubscription(m.subscription(old.protocolName))
	if err != nil {
		return nil, nil, err
	}
	n = &consumer{id: m.id, instance: m.instance, rack: said.Rack, client: m.client, rebalance: m.rebalance,
		topics:  said.Topics,
		classic: &classicMetadata{session: m.session, protocols: m.protocols}, epoch: old.generation, previous: old.generation}
	if len(m.assignment) == 0 {
		return n, said.Topics, nil
	}
	has, err := decodeAssignment(m.assignment)
	if err != nil {
		return nil, nil, err
	}
	topics = slices.Clone(said.Topics)
	assigned := make([]kmsg.ConsumerMemberMetadataOwnedPartition, len(has.Topics))
	for i, t := range has.Topics {
		assigned[i], topics = kmsg.ConsumerMemberMetadataOwnedPartition(t), append(topics, t.Topic)
	}
	for _, r := range c.cfg.refs(assigned) {
		// A classic leader may assign a partition twice. The consumer protocol allows one owner only: the
		// first one.
		if !owned[r] {
			owned[r] = true
			n.held, n.target = append(n.held, ownedPartition{r, old.generation}), append(n.target, r)
		}
	}
	return n, topics, nil
}

// fitsClassicRecord reports whether the log surely accepts one record with all members. Otherwise
// the broker goes on assigning their partitions.
func (s *consumerGroup) fitsClassicRecord() bool {
	const recordBytesMax, partitionBytesMax = 8 << 20, 260 // with the name of a topic
	var n int64
	for _, m := range s.members { // a sum
		n += m.charge.bytes + partitionBytesMax*int64(len(m.held))
	}
	return n <= recordBytesMax
}

// downgrade turns a group of the consumer protocol into one of the classic protocol. The group has
// no members, or all of them speak the classic protocol. They rebalance at once, and their leader
// assigns the partitions.
func (s *consumerGroup) downgrade(now time.Time) {
	// These records have no value in a classic group, so touching them removes them.
	for _, k := range s.g.protocol.ownKeys() {
		s.g.touch(k.kind, k.name)
	}
	members := sortedByID(s.members)
	is := &classicGroup{s.c, s.g, newClassic(s.g.memoryBudget)}
	s.g.speak(is, "")
	s.g.enter(empty, now)
	if len(members) > 0 {
		s.g.protocolType, is.generation = consumerProtocolType, s.epoch
		for _, m := range members {
			s.touchMember(m.id)
			is.add(&member{id: m.id, instance: m.instance, client: m.client, session: m.classic.session, rebalance: m.rebalance,
				protocols: m.classic.protocols, assignment: s.c.assignmentFor(m), deadline: m.session})
		}
		is.protocolName = is.choose()
		s.g.enter(stable, now)
		s.g.touch(groupKeyVersion, "")
	}
	// Write the group as stable, with its assignments: after a crash, the members continue from there.
	s.c.persist(s.g, now, func(time.Time, int16) {})
	if len(members) > 0 {
		is.prepare(now)
		is.rearm()
	}
}
