package group

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// beatRequest is a heartbeat: with epoch 0 a whole one, else only what is given.
// owns=(t:0+1,u:2) are partitions, owns=() none.
func (w *world) beatRequest(a args, group, member string) *kmsg.ConsumerGroupHeartbeatRequest {
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.MemberEpoch = int16(a.num("version", 1)), group, member, int32(a.num("epoch", 0))
	req.InstanceID, req.RackID, req.ServerAssignor, req.SubscribedTopicRegex = a.optional("instance"),
		a.optional("rack"), a.optional("assignor"), a.optional("regex")
	if req.MemberID == "" && req.Version > 0 {
		req.MemberID = a.get("client", "")
	}
	if req.MemberEpoch == 0 {
		req.RebalanceTimeoutMillis, req.Topics = 30_000, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
		if req.SubscribedTopicRegex == nil {
			req.SubscribedTopicNames = []string{"t"}
		}
	}
	for _, arg := range a.d.CmdArgs {
		switch arg.Key {
		case "no-regex":
			req.SubscribedTopicRegex = new(string)
		case "topics":
			req.SubscribedTopicNames = append([]string{}, arg.Vals...)
		case "owns":
			req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
			for _, v := range arg.Vals {
				name, some := parsePartitions(v)
				if name == "" { // owns=() has one empty value
					break
				}
				req.Topics = append(req.Topics, kmsg.ConsumerGroupHeartbeatRequestTopic{TopicID: fakeID(name), Partitions: some})
			}
		}
	}
	return req
}

func nameOf(id [16]byte) string { return strings.TrimRight(string(id[:]), "\x00") }

func (w *world) tellBeat(label, client string, r *kmsg.ConsumerGroupHeartbeatResponse) {
	if r.ErrorCode != 0 {
		w.say("%s: %s%s", label, code(r.ErrorCode), message(r.ErrorMessage))
		return
	}
	if len(*r.MemberID) > 30 { // one that the coordinator made
		w.name(client, *r.MemberID)
	}
	s := fmt.Sprintf("%s: ok member=%s epoch=%d", label, *r.MemberID, r.MemberEpoch)
	if r.Assignment != nil {
		s += " has"
		for _, t := range r.Assignment.Topics {
			s += fmt.Sprintf(" %s%v", nameOf(t.TopicID), t.Partitions)
		}
	}
	w.say("%s", s)
}

func (w *world) tellConsumers(label string, r *kmsg.ConsumerGroupDescribeResponse) {
	for _, g := range r.Groups {
		w.say("%s: %s %s epoch=%d target=%d assignor=%s", label, code(g.ErrorCode), g.State, g.Epoch, g.AssignmentEpoch, g.AssignorName)
		for _, m := range g.Members {
			s := fmt.Sprintf("  %s epoch=%d type=%d reads=%v", m.MemberID, m.MemberEpoch, m.MemberType, m.SubscribedTopics)
			if m.SubscribedTopicRegex != nil {
				s += " /" + *m.SubscribedTopicRegex + "/"
			}
			s += " has"
			for _, t := range m.Assignment.TopicPartitions {
				s += fmt.Sprintf(" %s%v", t.Topic, t.Partitions)
			}
			s += " target"
			for _, t := range m.TargetAssignment.TopicPartitions {
				s += fmt.Sprintf(" %s%v", t.Topic, t.Partitions)
			}
			w.say("%s", s)
		}
	}
}

// tellRecord tells a record of a group of the consumer protocol.
func tellRecord(group string, r *consumerRecord) string {
	kind := map[int]string{epochKey: "epoch", partitionsKey: "partitions", memberKey: "member", targetEpochKey: "target epoch",
		targetKey: "target", currentKey: "current", patternKey: "pattern"}[r.kind]
	s := strings.TrimSpace(fmt.Sprintf("%s %s %s", kind, group, r.name))
	refs := func(held []ownedPartition) (out string) {
		for _, h := range held {
			out += fmt.Sprintf(" %s-%d@%d", nameOf(h.topic), h.partition, h.since)
		}
		return out
	}
	switch m := r.member; {
	case r.gone:
		return s + " removed"
	case r.kind == epochKey || r.kind == targetEpochKey:
		return fmt.Sprintf("%s = %d", s, r.epoch)
	case r.kind == memberKey:
		return fmt.Sprintf("%s reads=%v regex=%q", s, m.topics, m.regex)
	case r.kind == targetKey:
		for _, t := range m.target {
			s += fmt.Sprintf(" %s-%d", nameOf(t.topic), t.partition)
		}
	case r.kind == currentKey:
		return fmt.Sprintf("%s epoch=%d previous=%d state=%d has%s revokes%s", s, m.epoch, m.previous, m.state, refs(m.held), refs(m.revoking))
	case r.kind == patternKey:
		return fmt.Sprintf("%s %v", s, r.pattern.topics)
	}
	return s
}

// client is a member of the consumer protocol as its client sees it.
type client struct {
	epoch int32
	has   []int32
	waits bool // for an answer
}

// anyBeat is a heartbeat of one of four members that do as clients do, mostly.
func (w *world) anyBeat(t testing.TB, s byte, step int) {
	if w.clients == nil {
		w.topic("t", 3)
		w.clients = map[string]*client{}
	}
	id := fmt.Sprint("m", s>>6)
	m := w.clients[id]
	if m == nil {
		m = &client{}
		w.clients[id] = m
	}
	if m.waits {
		return
	}
	req := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	req.Version, req.Group, req.MemberID, req.MemberEpoch = 1, "g", id, m.epoch
	switch {
	case s%7 == 0:
		req.MemberEpoch = -1
	case m.epoch == 0:
		req.SubscribedTopicNames, req.RebalanceTimeoutMillis, req.Topics = []string{"t"}, 20_000, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	case s%3 > 0:
		req.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{{TopicID: fakeID("t"), Partitions: m.has}}
	}
	m.waits = true
	w.c.Submit(Client{}, req, once(t, step, func(r kmsg.Response) {
		if w.clients[id] == m { // else its session may have ended meanwhile
			w.beaten(t, id, r.(*kmsg.ConsumerGroupHeartbeatResponse))
		}
	}))
}

// beaten lets a member learn of an answer, and shows that no two members read
// one partition.
func (w *world) beaten(t testing.TB, id string, r *kmsg.ConsumerGroupHeartbeatResponse) {
	if r.ErrorCode != 0 || r.MemberEpoch < 0 {
		delete(w.clients, id) // it drops all its partitions and joins again
		return
	}
	m := w.clients[id]
	m.waits, m.epoch = false, r.MemberEpoch
	if r.Assignment == nil {
		return
	}
	m.has = nil
	for _, a := range r.Assignment.Topics {
		m.has = append(m.has, a.Partitions...)
	}
	for other, o := range w.clients {
		for _, p := range o.has {
			if other != id && slices.Contains(m.has, p) {
				t.Fatalf("%s and %s both read partition %d", id, other, p)
			}
		}
	}
}
