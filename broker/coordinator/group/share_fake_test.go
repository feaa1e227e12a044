package group

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/coordinator/share"
	"tidewater/internal/record"
)

// shareRequest is one of the requests about share groups. A heartbeat with epoch 0 is
// a whole one, else only what is given.
func shareRequest(what string, a args, group, member string) kmsg.Request {
	switch what {
	case "share":
		req := kmsg.NewPtrShareGroupHeartbeatRequest()
		req.Version, req.GroupID, req.MemberID, req.MemberEpoch, req.RackID = 1, group, member, int32(a.num("epoch", 0)), a.optional("rack")
		if req.SubscribedTopicNames = a.all("topics"); req.SubscribedTopicNames == nil && req.MemberEpoch == 0 {
			req.SubscribedTopicNames = []string{"t"}
		}
		return req
	case "describe-shares":
		req := kmsg.NewPtrShareGroupDescribeRequest()
		req.Version, req.GroupIDs = 1, []string{group}
		return req
	case "share-offsets":
		req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
		ask := kmsg.DescribeShareGroupOffsetsRequestGroup{GroupID: group}
		for _, v := range a.all("of") {
			p := parsePlace(v)
			ask.Topics = append(ask.Topics, kmsg.DescribeShareGroupOffsetsRequestGroupTopic{Topic: p.topic, Partitions: []int32{p.partition}})
		}
		req.Version, req.Groups = 1, append(req.Groups, ask)
		return req
	case "alter-shares":
		req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
		req.GroupID = group
		for _, v := range a.all("of") {
			at, n, _ := strings.Cut(v, ":")
			p := parsePlace(at)
			o, _ := strconv.ParseInt(n, 10, 64)
			req.Topics = append(req.Topics, kmsg.AlterShareGroupOffsetsRequestTopic{Topic: p.topic,
				Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: p.partition, StartOffset: o}}})
		}
		return req
	}
	req := kmsg.NewPtrDeleteShareGroupOffsetsRequest()
	req.GroupID = group
	for _, v := range a.all("topics") {
		req.Topics = append(req.Topics, kmsg.DeleteShareGroupOffsetsRequestTopic{Topic: v})
	}
	return req
}

// keepShare is what the leader of a partition asks: take of=t-0 leader=3, and with the
// epoch that it got then save of=t-0 epoch=+1 snapshot=1 start=5 batches=(7-9:2:1),
// which are first and last, delivery, count.
func (w *world) keepShare(label string, a args, group string) {
	p := parsePlace(a.get("of", "t-0"))
	k := share.Key{Group: group, PartitionID: record.PartitionID{Topic: fakeID(p.topic), Partition: p.partition}}
	if label == "take" {
		w.c.TakeShare(k, record.LeaderEpoch(a.num("leader", 1)), func(s *share.State, c int16) {
			if c != 0 {
				w.say("%s: %s", label, code(c))
				return
			}
			if w.taken == nil {
				w.taken = map[share.Key]int32{}
			}
			w.say("%s: ok epoch %s%s", label, since(w.taken[k], s.Epoch), tellState(s))
			w.taken[k] = s.Epoch
		})
		w.settle()
		return
	}
	s := share.State{Epoch: w.taken[k] + int32(a.num("epoch", 0)), Snapshot: int32(a.num("snapshot", 1)),
		LeaderEpoch: record.LeaderEpoch(a.num("leader", 1)), Start: record.Offset(a.num("start", 0))}
	for _, v := range a.all("batches") {
		var b share.Batch
		if _, err := fmt.Sscanf(v, "%d-%d:%d:%d", &b.First, &b.Last, &b.Delivery, &b.Count); err != nil {
			panic(err)
		}
		s.Batches = append(s.Batches, b)
	}
	w.c.SaveShare(k, &s, func(c int16) { w.say("%s: %s", label, code(c)) })
	w.settle()
}

// since tells an epoch by the last one that was given.
func since(last, epoch int32) string {
	if last == 0 {
		return "new"
	}
	return fmt.Sprintf("%+d", epoch-last)
}

func tellState(s *share.State) string {
	out := fmt.Sprintf(" start=%d leader=%d", s.Start, s.LeaderEpoch)
	for _, b := range s.Batches {
		out += fmt.Sprintf(" [%d-%d:%d:%d]", b.First, b.Last, b.Delivery, b.Count)
	}
	return out
}

func (w *world) tellShares(label string, resp kmsg.Response) {
	switch r := resp.(type) {
	case *kmsg.ShareGroupHeartbeatResponse:
		s := fmt.Sprintf("%s: %s%s", label, code(r.ErrorCode), message(r.ErrorMessage))
		if r.MemberID != nil {
			s += fmt.Sprintf(" epoch=%d", r.MemberEpoch)
		}
		if r.Assignment != nil {
			s += " has"
			for _, t := range r.Assignment.TopicPartitions {
				s += fmt.Sprintf(" %s%v", nameOf(t.TopicID), t.Partitions)
			}
		}
		w.say("%s", s)
	case *kmsg.ShareGroupDescribeResponse:
		for _, g := range r.Groups {
			w.say("%s: %s%s %s epoch=%d target=%d", label, code(g.ErrorCode), message(g.ErrorMessage), g.GroupState, g.GroupEpoch, g.AssignmentEpoch)
			for _, m := range g.Members {
				s := fmt.Sprintf("  %s epoch=%d client=%s reads=%v has", m.MemberID, m.MemberEpoch, m.ClientID, m.SubscribedTopicNames)
				for _, t := range m.Assignment.TopicPartitions {
					s += fmt.Sprintf(" %s%v", t.Topic, t.Partitions)
				}
				w.say("%s", s)
			}
		}
	case *kmsg.DescribeShareGroupOffsetsResponse:
		for _, g := range r.Groups {
			w.say("%s: %s%s", label, code(g.ErrorCode), message(g.ErrorMessage))
			for _, t := range g.Topics {
				for _, p := range t.Partitions {
					w.say("  %s-%d start=%d done behind=%d %s", t.Topic, p.Partition, p.StartOffset, p.Lag, code(p.ErrorCode))
				}
			}
		}
	case *kmsg.AlterShareGroupOffsetsResponse:
		w.say("%s: %s%s", label, code(r.ErrorCode), message(r.ErrorMessage))
		for _, t := range r.Topics {
			for _, p := range t.Partitions {
				w.say("  %s-%d %s", t.Topic, p.Partition, code(p.ErrorCode))
			}
		}
	case *kmsg.DeleteShareGroupOffsetsResponse:
		w.say("%s: %s%s", label, code(r.ErrorCode), message(r.ErrorMessage))
		for _, t := range r.Topics {
			w.say("  %s %s", t.Topic, code(t.ErrorCode))
		}
	}
}

// tellShareRecord tells a record of a share group.
func tellShareRecord(group string, r *shareRecord) string {
	kind := map[int]string{shareMemberKey: "share member", shareEpochKey: "share epoch", shareTargetEpochKey: "share target epoch",
		shareTargetKey: "share target", shareCurrentKey: "share current", shareStateKey: "share state"}[r.kind]
	name := r.name
	if r.kind == shareStateKey {
		at := refOfName(name)
		name = fmt.Sprintf("%s-%d", nameOf(at.topic), at.partition)
	}
	s := strings.TrimSpace(fmt.Sprintf("%s %s %s", kind, group, name))
	refs := func(all []ref) (out string) {
		for _, p := range all {
			out += fmt.Sprintf(" %s-%d", nameOf(p.topic), p.partition)
		}
		return out
	}
	switch m := r.member; {
	case r.gone:
		return s + " removed"
	case r.kept != nil:
		return s + " =" + tellState(r.kept)
	case m == nil:
		return fmt.Sprintf("%s = %d", s, r.epoch)
	case r.kind == shareMemberKey:
		return fmt.Sprintf("%s = %v", s, m.topics)
	case r.kind == shareTargetKey:
		return s + " =" + refs(m.target)
	default:
		return fmt.Sprintf("%s = %d%s", s, m.epoch, refs(m.has))
	}
}

// anyShare does something to the share group s.
func (w *world) anyShare(s byte, i int) {
	member, k := string(rune('a'+s>>7)), share.Key{Group: "s", PartitionID: record.PartitionID{Topic: fakeID("t"), Partition: int32(s >> 6)}}
	if w.taken == nil {
		w.taken = map[share.Key]int32{}
	}
	switch s % 5 {
	case 0:
		beat := kmsg.NewPtrShareGroupHeartbeatRequest()
		beat.Version, beat.GroupID, beat.MemberID, beat.SubscribedTopicNames = 1, k.Group, member, []string{"t"}
		if s&32 != 0 {
			beat.MemberEpoch, beat.SubscribedTopicNames = leaving, nil
		}
		w.c.Submit(Client{}, beat, func(kmsg.Response) {})
	case 1:
		w.c.TakeShare(k, record.LeaderEpoch(i), func(s *share.State, _ int16) {
			if s != nil {
				w.taken[k] = s.Epoch
			}
		})
	case 2, 3:
		w.c.SaveShare(k, &share.State{Epoch: w.taken[k], Snapshot: int32(i), Start: record.Offset(i)}, func(int16) {})
	case 4:
		alter := kmsg.NewPtrAlterShareGroupOffsetsRequest()
		alter.GroupID = k.Group
		alter.Topics = []kmsg.AlterShareGroupOffsetsRequestTopic{{Topic: "t",
			Partitions: []kmsg.AlterShareGroupOffsetsRequestTopicPartition{{Partition: k.Partition, StartOffset: int64(i)}}}}
		w.c.Submit(Client{}, alter, func(kmsg.Response) {})
	}
}

// message tells the words in an answer.
func message(s *string) string {
	if s == nil {
		return ""
	}
	return ": " + *s
}
