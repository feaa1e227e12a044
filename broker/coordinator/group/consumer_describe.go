package group

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
	"tidewater/security/auth"
)

// describeConsumers answers ConsumerGroupDescribe. A group that reads topics which the client does
// not see is not described.
func (c *Coordinator) describeConsumers(cl Client, req *kmsg.ConsumerGroupDescribeRequest, done func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.ConsumerGroupDescribeResponse)
	hidden := func(t kmsg.AssignmentTopicPartition) bool { return cl.hides(t.Topic) }
	hides := func(m kmsg.ConsumerGroupDescribeResponseGroupMember) bool {
		return !cl.seesAll(m.SubscribedTopics) || slices.ContainsFunc(m.Assignment.TopicPartitions, hidden) ||
			slices.ContainsFunc(m.TargetAssignment.TopicPartitions, hidden)
	}
	for _, id := range req.Groups {
		var g kmsg.ConsumerGroupDescribeResponseGroup
		c.with(cl, auth.Describe, id, func(k *core) { g = k.describeConsumers(id) })
		if slices.ContainsFunc(g.Members, hides) {
			g = kmsg.NewConsumerGroupDescribeResponseGroup()
			g.Group, g.ErrorCode, g.ErrorMessage = id, hiddenTopics.code, hiddenTopics.message()
		}
		if req.IncludeAuthorizedOperations && g.ErrorCode == 0 {
			g.AuthorizedOperations = cl.operations(id)
		}
		r.Groups = append(r.Groups, g)
	}
	done(r)
}

// hiddenTopics is the error for a client that may not describe all topics of a group.
var hiddenTopics = refuse(kerr.TopicAuthorizationFailed, "The described group uses topics that the client is not authorized to describe.")

// describeConsumers answers one group of a ConsumerGroupDescribe.
func (c *core) describeConsumers(id string) kmsg.ConsumerGroupDescribeResponseGroup {
	out := kmsg.NewConsumerGroupDescribeResponseGroup()
	out.Group = id
	s, no := described[*consumerGroup](c, id, refusalOf(c.blocked(id)))
	if no != nil {
		out.ErrorCode, out.ErrorMessage = no.code, no.message()
		return out
	}
	out.State, out.Epoch, out.AssignmentEpoch, out.AssignorName = string(s.state()), s.epoch, s.targetEpoch, s.preferred()
	for _, m := range sortedByID(s.members) {
		d := kmsg.NewConsumerGroupDescribeResponseGroupMember()
		d.MemberID, d.InstanceID, d.RackID, d.MemberEpoch = m.id, m.instance, m.rack, m.epoch
		d.ClientID, d.ClientHost, d.SubscribedTopics, d.SubscribedTopicRegex = m.client.ID, m.client.Host, m.topics, orNil(m.regex)
		d.Assignment.TopicPartitions = describePartitions(c, m.held, refOfHolding)
		d.TargetAssignment.TopicPartitions = describePartitions(c, m.target, refOf)
		d.MemberType = int8(1 - flag(m.classic != nil))
		out.Members = append(out.Members, d)
	}
	return out
}

// described returns a group for an answer about groups of one protocol, unless it is blocked.
func described[P protocol](c *core, id string, blocked *refusal) (p P, no *refusal) {
	g := c.groups[id]
	switch {
	case blocked != nil:
		return p, blocked
	case g == nil || g.state == dead:
		return p, refuse(kerr.GroupIDNotFound, "Group %s not found.", id)
	}
	p, ok := g.protocol.(P)
	if !ok {
		no = refuse(kerr.GroupIDNotFound, "Group %s is not a %s group.", id, p.kind())
	}
	return p, no
}

// describePartitions groups partitions by topic, with names and ids. It leaves out deleted topics.
func describePartitions[T any](c *core, all []T, of func(T) ref) []kmsg.AssignmentTopicPartition {
	out := []kmsg.AssignmentTopicPartition{}
	byTopic(all, of, func(topic record.TopicID, some []T) {
		if c.cfg.Topics == nil {
			return
		}
		name, _, ok := c.cfg.Topics.ByID(topic)
		if !ok {
			return
		}
		t := kmsg.AssignmentTopicPartition{Topic: name, TopicID: topic}
		for _, v := range some {
			t.Partitions = append(t.Partitions, of(v).partition)
		}
		out = append(out, t)
	})
	return out
}
