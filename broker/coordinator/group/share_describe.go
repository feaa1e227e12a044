package group

import (
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
	"tidewater/security/auth"
)

// describeShares answers ShareGroupDescribe. A group that reads topics which the client does not
// see is not described.
func (c *Coordinator) describeShares(cl Client, req *kmsg.ShareGroupDescribeRequest, done func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.ShareGroupDescribeResponse)
	hides := func(m kmsg.ShareGroupDescribeResponseGroupMember) bool { return !cl.seesAll(m.SubscribedTopicNames) }
	for _, id := range req.GroupIDs {
		var g kmsg.ShareGroupDescribeResponseGroup
		c.with(cl, auth.Describe, id, func(k *core) { g = k.describeShares(id) })
		if slices.ContainsFunc(g.Members, hides) {
			g = kmsg.NewShareGroupDescribeResponseGroup()
			g.GroupID, g.ErrorCode, g.ErrorMessage = id, hiddenTopics.code, hiddenTopics.message()
		}
		if req.IncludeAuthorizedOperations && g.ErrorCode == 0 {
			g.AuthorizedOperations = cl.operations(id)
		}
		r.Groups = append(r.Groups, g)
	}
	done(r)
}

// describeShares answers one group of a ShareGroupDescribe.
func (c *core) describeShares(id string) kmsg.ShareGroupDescribeResponseGroup {
	out := kmsg.NewShareGroupDescribeResponseGroup()
	out.GroupID = id
	s, no := described[*shareGroup](c, id, c.shareBlocked(id))
	if no != nil {
		out.ErrorCode, out.ErrorMessage = no.code, no.message()
		return out
	}
	out.GroupState, out.GroupEpoch, out.AssignmentEpoch, out.Assignor = string(s.state()), s.epoch, s.targetEpoch, "simple"
	for _, m := range sortedByID(s.members) {
		d := kmsg.NewShareGroupDescribeResponseGroupMember()
		d.MemberID, d.RackID, d.MemberEpoch, d.ClientID, d.ClientHost, d.SubscribedTopicNames = m.id, m.rack, m.epoch, m.client.ID, m.client.Host, m.topics
		byTopic(m.has, refOf, func(topic record.TopicID, some []ref) {
			name, ok := c.cfg.topicName(topic)
			if !ok {
				return
			}
			t := kmsg.ShareGroupDescribeResponseGroupMemberAssignmentTopicPartition{TopicID: topic, Topic: name}
			for _, r := range some {
				t.Partitions = append(t.Partitions, r.partition)
			}
			d.Assignment.TopicPartitions = append(d.Assignment.TopicPartitions, t)
		})
		out.Members = append(out.Members, d)
	}
	return out
}

// describeShareOffsets answers DescribeShareGroupOffsets. If a request names no topics, the answer
// has all that the client sees.
func (c *Coordinator) describeShareOffsets(cl Client, req *kmsg.DescribeShareGroupOffsetsRequest, done func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.DescribeShareGroupOffsetsResponse)
	for _, ask := range req.Groups {
		denied := deniedTopics(cl, auth.Describe, ask.Topics, func(t *kmsg.DescribeShareGroupOffsetsRequestGroupTopic) string { return t.Topic })
		var g kmsg.DescribeShareGroupOffsetsResponseGroup
		c.with(cl, auth.Describe, ask.GroupID, func(k *core) { g = k.describeShareOffsets(ask, denied) })
		if ask.Topics == nil {
			g.Topics = slices.DeleteFunc(g.Topics, func(t kmsg.DescribeShareGroupOffsetsResponseGroupTopic) bool { return cl.hides(t.Topic) })
		}
		r.Groups = append(r.Groups, g)
	}
	done(r)
}

// describeShareOffsets answers one group of a DescribeShareGroupOffsets. The lag here is only the
// number of finished offsets after the start. The caller (broker/kafka) knows where the logs end.
func (c *core) describeShareOffsets(ask kmsg.DescribeShareGroupOffsetsRequestGroup, denied map[string]bool) kmsg.DescribeShareGroupOffsetsResponseGroup {
	out := kmsg.NewDescribeShareGroupOffsetsResponseGroup()
	out.GroupID = ask.GroupID
	if no := c.shareBlocked(ask.GroupID); no != nil {
		out.ErrorCode, out.ErrorMessage = no.code, no.message()
		return out
	}
	s, code := c.sharing(ask.GroupID)
	if code != 0 {
		if ask.Topics == nil { // as in Kafka, which asks another coordinator about partitions by name
			return out
		}
		s = &shareGroup{shares: newShares()}
	}
	if ask.Topics != nil {
		for _, t := range ask.Topics {
			topic := kmsg.DescribeShareGroupOffsetsResponseGroupTopic{Topic: t.Topic}
			if id, ok := c.cfg.topicID(t.Topic); ok && !denied[t.Topic] {
				topic.TopicID = id
			}
			isDenied := denied[t.Topic] // once, because the name may be long
			for _, n := range t.Partitions {
				p := s.offset(ref{topic.TopicID, n})
				if isDenied {
					p.ErrorCode = kerr.TopicAuthorizationFailed.Code
				}
				topic.Partitions = append(topic.Partitions, p)
			}
			out.Topics = append(out.Topics, topic)
		}
		return out
	}
	byTopic(s.keptRefs(), refOf, func(id record.TopicID, some []ref) {
		name, ok := c.cfg.topicName(id)
		if !ok {
			return
		}
		topic := kmsg.DescribeShareGroupOffsetsResponseGroupTopic{Topic: name, TopicID: id}
		for _, r := range some {
			topic.Partitions = append(topic.Partitions, s.offset(r))
		}
		out.Topics = append(out.Topics, topic)
	})
	return out
}

func (s *shareGroup) offset(r ref) kmsg.DescribeShareGroupOffsetsResponseGroupTopicPartition {
	p := kmsg.NewDescribeShareGroupOffsetsResponseGroupTopicPartition()
	p.Partition, p.StartOffset = r.partition, -1
	if kept := s.kept[r]; kept != nil && kept.Start >= 0 {
		p.StartOffset, p.LeaderEpoch, p.Lag = int64(kept.Start), int32(kept.LeaderEpoch), kept.Completed()
	}
	return p
}
