package group

import (
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/share"
	"tidewater/internal/record"
)

// alterShareOffsets handles AlterShareGroupOffsets: it sets where a group without members begins.
// It creates a missing group.
func (c *core) alterShareOffsets(now time.Time, cl Client, req *kmsg.AlterShareGroupOffsetsRequest, denied map[string]bool, reply func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.AlterShareGroupOffsetsResponse)
	more := shareStateSize(req.GroupID, &share.State{}) * partitionsOf(req)
	if c.groups[req.GroupID] == nil {
		more += groupBytes + size(req.GroupID)
	}
	var s *shareGroup
	no := c.shareBlocked(req.GroupID)
	if no == nil && !c.memoryBudget.admits(cl.payer(), more) {
		no = errBudgetExceeded
	}
	if no == nil {
		s, no = c.idleShares(now, cl, req.GroupID, true)
	}
	if no != nil {
		r.ErrorCode, r.ErrorMessage = no.code, no.message()
		c.answer(reply, r)
		return
	}
	for _, t := range req.Topics {
		id, partitions, known := record.TopicID{}, int32(0), false
		if c.cfg.Topics != nil {
			id, partitions, known = c.cfg.Topics.ByName(t.Topic)
		}
		out := kmsg.AlterShareGroupOffsetsResponseTopic{Topic: t.Topic}
		if known && !denied[t.Topic] {
			out.TopicID = id
		}
		isDenied := denied[t.Topic] // once, because the name may be long
		for _, p := range t.Partitions {
			one := kmsg.AlterShareGroupOffsetsResponseTopicPartition{Partition: p.Partition}
			switch {
			case isDenied:
				one.ErrorCode = kerr.TopicAuthorizationFailed.Code
			case p.Partition < 0 || p.Partition >= partitions:
				one.ErrorCode, one.ErrorMessage = kerr.UnknownTopicOrPartition.Code, &kerr.UnknownTopicOrPartition.Description
			case p.StartOffset < 0:
				one.ErrorCode, one.ErrorMessage = kerr.InvalidRequest.Code, kmsg.StringPtr("StartOffset must not be negative.")
			default:
				s.setStart(ref{id, p.Partition}, record.Offset(p.StartOffset), now)
			}
			out.Partitions = append(out.Partitions, one)
		}
		r.Topics = append(r.Topics, out)
	}
	c.persist(s.g, now, func(_ time.Time, code int16) {
		if code != 0 {
			failed := refusalOf(code)
			r.ErrorCode, r.ErrorMessage, r.Topics = code, failed.message(), nil
		}
		c.answer(reply, r)
	})
}

func partitionsOf(req *kmsg.AlterShareGroupOffsetsRequest) (n int64) {
	for _, t := range req.Topics {
		n += int64(len(t.Partitions))
	}
	return n
}

// setStart makes the group begin at an offset, as if nothing was delivered. The new epoch tells the
// partition's leader that its own state is outdated.
func (s *shareGroup) setStart(r ref, start record.Offset, now time.Time) {
	old := s.stateOf(r, now)
	s.logDiscardedLetters(r)
	name, _ := s.c.cfg.topicName(r.topic)
	leaderEpoch := old.LeaderEpoch
	if _, lost := s.c.cfg.LostFrom(name, r.partition, leaderEpoch); lost {
		leaderEpoch = 0 // or the next leader would take this start for one from before the loss, and lower it
	}
	s.setState(r, &share.State{Epoch: old.Epoch + 1, LeaderEpoch: leaderEpoch, Start: start, Created: old.Created, Written: now.UnixMilli()})
	s.g.touch(shareStateKey, stateName(r))
}

// idleShares returns a share group without members.
func (c *core) idleShares(now time.Time, cl Client, id string, create bool) (*shareGroup, *refusal) {
	if no := c.shareBlocked(id); no != nil {
		return nil, no
	}
	s, no := c.shareGroup(now, cl, id, create)
	switch {
	case no != nil:
		return nil, no
	case len(s.members) > 0:
		return nil, refusalOf(kerr.NonEmptyGroup.Code)
	}
	if s.epoch == 0 { // its first record
		s.epoch = 1
		s.g.touch(shareEpochKey, "")
	}
	return s, nil
}

// deleteShareOffsets handles DeleteShareGroupOffsets: it removes the state of topics from a group
// without members.
func (c *core) deleteShareOffsets(now time.Time, cl Client, req *kmsg.DeleteShareGroupOffsetsRequest, denied map[string]bool, reply func(kmsg.Response)) {
	r := req.ResponseKind().(*kmsg.DeleteShareGroupOffsetsResponse)
	s, no := c.idleShares(now, cl, req.GroupID, false)
	if no != nil {
		r.ErrorCode, r.ErrorMessage = no.code, no.message()
		c.answer(reply, r)
		return
	}
	stays := map[record.TopicID]bool{} // the topics with a state that the request has not named
	for p := range s.kept {            // a set
		stays[p.topic] = true
	}
	for _, t := range req.Topics {
		out := kmsg.DeleteShareGroupOffsetsResponseTopic{Topic: t.Topic}
		id, known := c.cfg.topicID(t.Topic)
		if known && !denied[t.Topic] {
			out.TopicID = id
		}
		switch {
		case denied[t.Topic]:
			out.ErrorCode = kerr.TopicAuthorizationFailed.Code
		case !known:
			out.ErrorCode, out.ErrorMessage = kerr.UnknownTopicOrPartition.Code, &kerr.UnknownTopicOrPartition.Description
		case !stays[id]:
			out.ErrorCode, out.ErrorMessage = kerr.UnknownTopicOrPartition.Code, kmsg.StringPtr("There is no offset information to delete.")
		default:
			delete(stays, id)
		}
		r.Topics = append(r.Topics, out)
	}
	s.forget(func(p ref) bool { return !stays[p.topic] })
	c.persist(s.g, now, func(_ time.Time, code int16) {
		if code != 0 {
			failed := refusalOf(code)
			r.ErrorCode, r.ErrorMessage, r.Topics = code, failed.message(), nil
		}
		c.answer(reply, r)
	})
}

// forget removes the state of partitions, and reports whether there was any.
func (s *shareGroup) forget(goes func(ref) bool) (some bool) {
	for r := range s.kept { // a set
		if goes(r) {
			s.logDiscardedLetters(r)
			s.g.grow(s.stateGrowth(r, nil))
			delete(s.kept, r)
			s.g.touch(shareStateKey, stateName(r))
			some = true
		}
	}
	if some {
		s.kept = maps.Collect(maps.All(s.kept)) // a map keeps the memory of deleted entries
	}
	return some
}

// logDiscardedLetters logs the dead letters that wait in a state which is about to be removed or
// replaced. Only the coordinator can do that: after a restart, no leader has them in memory.
func (s *shareGroup) logDiscardedLetters(r ref) {
	first, last, letters := s.kept[r].WaitingLetters()
	if letters == 0 {
		return
	}
	topic, there := s.c.cfg.topicName(r.topic)
	if !there {
		topic = r.topic.String()
	}
	s.c.cfg.Log.Warn("discarded dead letters, because their share group, its offsets or their source topic were deleted or reset",
		"group", s.g.id, "topic", topic, "partition", r.partition, "first", first, "last", last, "letters", letters)
}

// keptLong is how old the state of a partition must be before it is removed because its topic does
// not exist. The broker that sent it may already know a topic that this one does not know yet.
const keptLong = 10 * time.Minute

// forgetGone removes the state of deleted topics from share groups.
func (s *shareGroup) forgetGone(now time.Time) {
	gone := func(r ref) bool {
		_, there := s.c.cfg.topicName(r.topic)
		return !there && now.UnixMilli()-s.kept[r].Written > keptLong.Milliseconds()
	}
	if s.c.cfg.Topics != nil && s.forget(gone) {
		s.c.persist(s.g, now, func(time.Time, int16) {}) // if the write fails, it is repeated
	}
}
