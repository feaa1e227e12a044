package group

import (
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// groupsVersion is the first version of OffsetFetch in which a request can have several groups.
const groupsVersion = 8

// ConsoleClientID is the client id of the console. It gets offsets without their metadata, which it
// does not show, and which can take 100 MiB for one page.
const ConsoleClientID = "tidewater-console"

func dropMetadata(topics []kmsg.OffsetFetchResponseGroupTopic) {
	none := new("")
	for _, t := range topics {
		for i := range t.Partitions {
			t.Partitions[i].Metadata = none
		}
	}
}

// fetch handles OffsetFetch.
func (c *Coordinator) fetch(cl Client, req *kmsg.OffsetFetchRequest, done func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.OffsetFetchResponse)
	if req.Version < groupsVersion {
		answerOne(req, r, c.fetchStable(cl, req, oneGroup(req)))
	} else {
		for _, g := range req.Groups {
			r.Groups = append(r.Groups, c.fetchStable(cl, req, g))
		}
	}
	done(r)
}

// fetchGroup answers one group of an OffsetFetch of version 8 and later. Older requests are
// converted to this form.
func (c *core) fetchGroup(version int16, ask kmsg.OffsetFetchRequestGroup, topics []topicName) kmsg.OffsetFetchResponseGroup {
	out := kmsg.OffsetFetchResponseGroup{Group: ask.Group}
	if out.ErrorCode = c.blocked(ask.Group); out.ErrorCode != 0 {
		return out
	}
	g := c.groups[ask.Group]
	if g != nil && g.restoredAbove() {
		out.ErrorCode = kerr.CoordinatorLoadInProgress.Code
		return out
	}
	if g != nil {
		if out.ErrorCode = g.protocol.canFetch(ask); out.ErrorCode != 0 {
			return out
		}
	}
	if ask.Topics == nil {
		out.Topics = c.allOffsets(version, g)
		return out
	}
	for i, t := range ask.Topics {
		topic := kmsg.OffsetFetchResponseGroupTopic{Topic: t.Topic, TopicID: t.TopicID}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, c.fetchOne(g, topicPartition{topics[i].name, p}, topics[i].code))
		}
		out.Topics = append(out.Topics, topic)
	}
	return out
}

// fetchOne answers one partition. Offset -1 means that none is committed.
func (c *core) fetchOne(g *group, p topicPartition, code int16) kmsg.OffsetFetchResponseGroupTopicPartition {
	if g == nil || code != 0 {
		return noOffset(p.partition, code)
	}
	o, ok := g.offsets[p]
	if ok {
		o, ok = c.cfg.current(p, o) // the log may have changed since the commit
	}
	if !ok {
		return noOffset(p.partition, 0)
	}
	return kmsg.OffsetFetchResponseGroupTopicPartition{Partition: p.partition, Offset: o.offset, LeaderEpoch: o.epoch, Metadata: &o.metadata}
}

func noOffset(partition int32, code int16) kmsg.OffsetFetchResponseGroupTopicPartition {
	return kmsg.OffsetFetchResponseGroupTopicPartition{Partition: partition, Offset: -1, LeaderEpoch: -1, Metadata: kmsg.StringPtr(""), ErrorCode: code}
}

// allOffsets returns all committed offsets, sorted by topic and partition. Deleted topics have no
// id, and are left out if the request uses ids.
func (c *core) allOffsets(version int16, g *group) []kmsg.OffsetFetchResponseGroupTopic {
	if g == nil {
		return nil
	}
	var out []kmsg.OffsetFetchResponseGroupTopic
	for _, p := range g.places() {
		if _, committed := g.offsets[p]; !committed {
			continue
		}
		if n := len(out); n == 0 || out[n-1].Topic != p.topic {
			t := kmsg.OffsetFetchResponseGroupTopic{Topic: p.topic}
			if version >= topicIDVersion {
				id, ok := c.cfg.topicID(p.topic)
				if !ok {
					continue
				}
				t.TopicID = id
			}
			out = append(out, t)
		}
		last := &out[len(out)-1]
		last.Partitions = append(last.Partitions, c.fetchOne(g, p, 0))
	}
	return out
}

// oneGroup converts an OffsetFetch before version 8 to the newer form.
func oneGroup(req *kmsg.OffsetFetchRequest) kmsg.OffsetFetchRequestGroup {
	ask := kmsg.OffsetFetchRequestGroup{Group: req.Group}
	if req.Topics != nil {
		ask.Topics = []kmsg.OffsetFetchRequestGroupTopic{}
	}
	for _, t := range req.Topics {
		ask.Topics = append(ask.Topics, kmsg.OffsetFetchRequestGroupTopic{Topic: t.Topic, Partitions: t.Partitions})
	}
	return ask
}

// answerOne converts the answer for one group to the form before version 8. In versions 0 and 1,
// only partitions have a field for the group's code.
func answerOne(req *kmsg.OffsetFetchRequest, r *kmsg.OffsetFetchResponse, a kmsg.OffsetFetchResponseGroup) {
	r.ErrorCode = a.ErrorCode
	if a.ErrorCode != 0 && req.Version < 2 {
		for _, t := range req.Topics {
			topic := kmsg.OffsetFetchResponseGroupTopic{Topic: t.Topic}
			for _, p := range t.Partitions {
				topic.Partitions = append(topic.Partitions, noOffset(p, a.ErrorCode))
			}
			a.Topics = append(a.Topics, topic)
		}
	}
	for _, t := range a.Topics {
		topic := kmsg.OffsetFetchResponseTopic{Topic: t.Topic}
		for _, p := range t.Partitions {
			topic.Partitions = append(topic.Partitions, kmsg.OffsetFetchResponseTopicPartition{Partition: p.Partition,
				Offset: p.Offset, LeaderEpoch: p.LeaderEpoch, Metadata: p.Metadata, ErrorCode: p.ErrorCode})
		}
		r.Topics = append(r.Topics, topic)
	}
}

// deleteOffsets handles OffsetDelete. If the group has members, it deletes only the offsets of
// topics that no member reads.
func (c *core) deleteOffsets(now time.Time, req *kmsg.OffsetDeleteRequest, denied map[string]bool, reply func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.OffsetDeleteResponse)
	g := c.groups[req.Group]
	var reads map[string]bool
	switch code := c.blocked(req.Group); {
	case code != 0:
		r.ErrorCode = code
	case g == nil || g.state == dead:
		r.ErrorCode = kerr.GroupIDNotFound.Code
	case g.state != empty:
		var known bool
		if reads, known = g.protocol.subscribed(); !known {
			r.ErrorCode = kerr.NonEmptyGroup.Code
		}
	}
	if r.ErrorCode != 0 {
		c.answer(reply, r)
		return
	}
	var gone []topicPartition
	seen := map[topicPartition]bool{}
	for _, t := range req.Topics {
		topic := kmsg.OffsetDeleteResponseTopic{Topic: t.Topic}
		isDenied, isRead := denied[t.Topic], reads[t.Topic]
		for _, p := range t.Partitions {
			part := kmsg.OffsetDeleteResponseTopicPartition{Partition: p.Partition}
			switch at := (topicPartition{cutTopic(t.Topic), p.Partition}); {
			case isDenied:
				part.ErrorCode = kerr.TopicAuthorizationFailed.Code
			case isRead:
				part.ErrorCode = kerr.GroupSubscribedToTopic.Code
			case !seen[at] && c.mayHaveOffset(g, at):
				seen[at] = true
				gone = append(gone, at)
			}
			topic.Partitions = append(topic.Partitions, part)
		}
		r.Topics = append(r.Topics, topic)
	}
	c.tombstone(g, now, gone, func(_ time.Time, code int16) {
		r.ErrorCode = code
		c.answer(reply, r)
	})
}

// mayHaveOffset reports whether the log may have an offset of a group for a partition. That is true
// for each partition that exists, because a commit that failed may have reached the log.
func (c *core) mayHaveOffset(g *group, p topicPartition) bool {
	_, committed := g.offsets[p]
	partitions, _ := c.cfg.partitionCount(p.topic)
	return committed || g.committing[p] > 0 || g.unstable[p] > 0 || p.partition >= 0 && p.partition < partitions
}
