package group

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// The broker assigns partitions to members, and remembers which. Many groups that read a topic with
// many partitions multiply that memory. Shows that one address cannot use all of it, that the error
// says what to do, and that a member from another address gets its partitions.
func TestMemoryOfAssignedPartitionsIsBounded(t *testing.T) {
	const partitions, limit, groups = 5000, 8 << 20, 40
	topics, pattern, timeout := []string{"t"}, "t.*", int32(1000)
	for name, join := range map[string]func(group string) kmsg.Request{
		"consumers by topic": func(group string) kmsg.Request {
			return &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: group, MemberID: "m", RebalanceTimeoutMillis: timeout, SubscribedTopicNames: topics,
				Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}
		},
		"consumers by regular expression": func(group string) kmsg.Request {
			return &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: group, MemberID: "m", RebalanceTimeoutMillis: timeout, SubscribedTopicRegex: &pattern,
				Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}
		},
		"share groups": func(group string) kmsg.Request {
			return &kmsg.ShareGroupHeartbeatRequest{GroupID: group, MemberID: "m", SubscribedTopicNames: topics}
		},
		"streams groups": func(group string) kmsg.Request {
			return &kmsg.StreamsGroupHeartbeatRequest{Group: group, MemberID: "m", ProcessID: &group, RebalanceTimeoutMillis: timeout,
				Topology: &kmsg.StreamsGroupHeartbeatRequestTopology{
					Subtopologies: []kmsg.StreamsGroupHeartbeatRequestTopologySubtopology{{SubtopologyID: "0", SourceTopics: topics}}},
				ActiveTasks: []kmsg.TaskIDs{}, StandbyTasks: []kmsg.TaskIDs{}, WarmupTasks: []kmsg.TaskIDs{}}
		},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.properties["streams.initial.rebalance.delay.ms"] = "0"
			w.topic("t", partitions)
			w.c.memoryBudget = newMemoryBudget(limit)
			w.c.Resign(0)
			w.c.Lead(0, w.log.Epoch, w.log)
			w.settle()
			send := func(host, group string) (assigned int, code int16, why string) {
				w.c.Submit(Client{ID: "c", Host: host}, join(group), func(r kmsg.Response) { assigned, code, why = assignedBy(r) })
				w.settle()
				w.checkRoom()
				return assigned, code, why
			}
			served := 0
			for i := range groups {
				switch assigned, code, why := send("/10.0.0.1", fmt.Sprint("greedy", i)); {
				case code == 0 && assigned == partitions:
					served++
				case code != kerr.GroupMaxSizeReached.Code || !strings.Contains(why, "Subscribe to fewer topics"):
					t.Fatalf("member %d has %d partitions, code %d: %s", i, assigned, code, why)
				}
			}
			if served < 4 || served > groups/2 {
				t.Errorf("one address has %d groups with %d partitions each", served, partitions)
			}
			if assigned, code, why := send("/10.0.0.2", "ordinary"); code != 0 || assigned != partitions {
				t.Errorf("another client's member has %d partitions, code %d: %s", assigned, code, why)
			}
			// What was refused leaves nothing behind.
			w.c.Each(func(k *core) {
				if len(k.groups) != served+1 {
					t.Errorf("there are %d groups, %d of them were served", len(k.groups), served+1)
				}
			})
		})
	}
}

// assignedBy returns how many partitions or tasks a heartbeat's answer assigns.
func assignedBy(r kmsg.Response) (n int, code int16, why string) {
	var message *string
	switch r := r.(type) {
	case *kmsg.ConsumerGroupHeartbeatResponse:
		if code, message = r.ErrorCode, r.ErrorMessage; r.Assignment != nil {
			for _, t := range r.Assignment.Topics {
				n += len(t.Partitions)
			}
		}
	case *kmsg.ShareGroupHeartbeatResponse:
		if code, message = r.ErrorCode, r.ErrorMessage; r.Assignment != nil {
			for _, t := range r.Assignment.TopicPartitions {
				n += len(t.Partitions)
			}
		}
	case *StreamsAnswer:
		code, message = r.ErrorCode, r.ErrorMessage
		for _, t := range r.ActiveTasks {
			n += len(t.Partitions)
		}
	}
	if message != nil {
		why = *message
	}
	return n, code, why
}

// A classic group becomes a consumer group when a member of that protocol joins. Shows that an
// attempt that fails, since another member's subscription cannot be read, takes no memory for good:
// a client could repeat it until there is none.
func TestFailedUpgradesTakeNoMemory(t *testing.T) {
	w := newWorld(t)
	w.topic("t", 1)
	join := func(metadata []byte) {
		req := &kmsg.JoinGroupRequest{Version: 3, Group: "g", SessionTimeoutMillis: 10_000, RebalanceTimeoutMillis: 10_000, ProtocolType: "consumer",
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: metadata}}}
		w.c.Submit(Client{ID: "c", Host: "/h"}, req, func(kmsg.Response) {})
	}
	join((&kmsg.ConsumerMemberMetadata{Topics: []string{"t"}}).AppendTo(nil))
	join([]byte("x"))
	for range 3 {
		req := &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: "g", MemberID: "m", RebalanceTimeoutMillis: 1000, SubscribedTopicNames: []string{"t"},
			Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}
		w.c.Submit(Client{ID: "c", Host: "/h"}, req, func(r kmsg.Response) {
			if _, code, why := assignedBy(r); code != kerr.GroupIDNotFound.Code || !strings.Contains(why, "malformed") {
				t.Errorf("the member gets code %d: %s", code, why)
			}
		})
		w.checkRoom()
	}
}

// Members of the classic protocol can join a group of the consumer protocol, and a classic group
// can become one. Shows that the memory of their partitions is limited there, too.
func TestMemoryOfClassicMembersPartitionsIsBounded(t *testing.T) {
	const partitions, limit = 5000, 1 << 20
	open := func(t *testing.T) *world {
		w := newWorld(t)
		w.topic("t", partitions)
		w.topic("small", 1)
		w.c.memoryBudget = newMemoryBudget(limit)
		w.c.Resign(0)
		w.c.Lead(0, w.log.Epoch, w.log)
		w.settle()
		return w
	}
	beat := func(w *world, group, topic string) (code int16) {
		req := &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: group, MemberID: "m", RebalanceTimeoutMillis: 1000, SubscribedTopicNames: []string{topic},
			Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}
		w.c.Submit(Client{ID: "c", Host: "/h"}, req, func(r kmsg.Response) { _, code, _ = assignedBy(r) })
		w.settle()
		w.checkRoom()
		return code
	}
	join := func(w *world, group, member string) (r *kmsg.JoinGroupResponse) {
		req := &kmsg.JoinGroupRequest{Version: 3, Group: group, MemberID: member, SessionTimeoutMillis: 30_000,
			RebalanceTimeoutMillis: 10_000, ProtocolType: "consumer",
			Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: (&kmsg.ConsumerMemberMetadata{Topics: []string{"t"}}).AppendTo(nil)}}}
		w.c.Submit(Client{ID: "c", Host: "/h"}, req, func(a kmsg.Response) { r = a.(*kmsg.JoinGroupResponse) })
		w.advance(4 * time.Second)
		w.checkRoom()
		return r
	}
	const groups = 10
	t.Run("members join", func(t *testing.T) {
		w, refused := open(t), 0
		for i := range groups {
			if code := beat(w, fmt.Sprint("g", i), "small"); code != 0 {
				t.Fatalf("a small member gets code %d", code)
			}
		}
		for i := range groups {
			if r := join(w, fmt.Sprint("g", i), ""); r.ErrorCode == kerr.GroupMaxSizeReached.Code {
				refused++
			} else if r.ErrorCode != 0 {
				t.Fatalf("a classic member gets code %d", r.ErrorCode)
			}
		}
		if refused == 0 || refused == groups {
			t.Errorf("%d of %d are refused", refused, groups)
		}
	})
	t.Run("groups change their protocol", func(t *testing.T) {
		w, refused := open(t), 0
		all := kmsg.ConsumerMemberAssignmentTopic{Topic: "t"}
		for p := range int32(partitions) {
			all.Partitions = append(all.Partitions, p)
		}
		for i := range groups {
			group := fmt.Sprint("g", i)
			r := join(w, group, "")
			if r == nil || r.ErrorCode != 0 {
				t.Fatalf("a classic member gets %+v", r)
			}
			sync := &kmsg.SyncGroupRequest{Version: 3, Group: group, Generation: r.Generation, MemberID: r.MemberID,
				GroupAssignment: []kmsg.SyncGroupRequestGroupAssignment{
					{MemberID: r.MemberID,
						MemberAssignment: (&kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{all}}).AppendTo(nil)}}}
			w.c.Submit(Client{ID: "c", Host: "/h"}, sync, func(a kmsg.Response) {
				if code := a.(*kmsg.SyncGroupResponse).ErrorCode; code != 0 {
					t.Fatalf("the assignment gets code %d", code)
				}
			})
			w.settle()
		}
		for i := range groups {
			if code := beat(w, fmt.Sprint("g", i), "small"); code == kerr.GroupMaxSizeReached.Code {
				refused++
			} else if code != 0 {
				t.Fatalf("the member gets code %d", code)
			}
		}
		if refused == 0 || refused == groups || w.c.memoryBudget.Used() > limit {
			t.Errorf("%d of %d are refused, members take %d bytes", refused, groups, w.c.memoryBudget.Used())
		}
	})
}

// Shows that partitions count until their member gives them up, even without a subscription.
func TestUnrevokedPartitionsCount(t *testing.T) {
	const partitions = 1000
	w := newWorld(t)
	w.topic("t", partitions)
	req := kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: "g", MemberID: "m", RebalanceTimeoutMillis: 60_000}
	beat := func(topics []string, has []kmsg.ConsumerGroupHeartbeatRequestTopic) int64 {
		next := req
		next.SubscribedTopicNames, next.Topics = topics, has
		w.c.Submit(Client{ID: "c", Host: "/h"}, &next, func(r kmsg.Response) { req.MemberEpoch = r.(*kmsg.ConsumerGroupHeartbeatResponse).MemberEpoch })
		w.settle()
		w.checkRoom()
		return w.c.MembersBytes()
	}
	none := []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	beat([]string{"t"}, none)
	unrevoked := beat([]string{}, nil)
	if freed := unrevoked - beat(nil, none); freed != partitions*assignedBytes {
		t.Errorf("giving up %d partitions freed %d bytes", partitions, freed)
	}
}

// Topics replace each other, and each has one reader that never gives its partitions up.
func TestOldAssignmentsOfConsumersAreLimited(t *testing.T) {
	const members, partitions = 4, 100
	w := newWorld(t)
	w.topic("0", partitions)
	for i := range members {
		w.awaitAnswer(w.client("m"), &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: "g", MemberID: fmt.Sprint(i), RebalanceTimeoutMillis: 60_000,
			SubscribedTopicNames: []string{fmt.Sprint(i)}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}})
	}
	var s *consumerGroup
	w.c.With("g", func(k *core) { s = k.groups["g"].consumers() })
	defer w.c.memoryBudget.reserve(w.client("m").payer(), w.c.memoryBudget.Max())()
	kept := 0
	for i := 1; i < members; i++ {
		w.topic(fmt.Sprint(i-1), 0)
		w.topic(fmt.Sprint(i), partitions)
		m := s.members[fmt.Sprint(i)]
		w.awaitAnswer(w.client("m"), &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: "g", MemberID: m.id, MemberEpoch: m.epoch,
			RebalanceTimeoutMillis: -1})
		kept += len(m.held)
	}
	if kept != 2*partitions {
		t.Errorf("in a full pool, members got %d further partitions", kept)
	}
}

// The assignor runs under the lock of all groups, so changes must not keep it running.
func TestLargeStreamsGroupRestsBetweenAssignments(t *testing.T) {
	const partitions = 10_000
	w := newWorld(t)
	w.properties["streams.initial.rebalance.delay.ms"] = "0"
	w.topic("t", partitions)
	join := func(rack string) (epoch int32) {
		req := w.streamsRequest(args{&datadriven.TestData{}}, "g", "m")
		req.RackID = &rack
		w.c.Submit(Client{ID: "c"}, req, func(r kmsg.Response) { epoch = r.(*StreamsAnswer).MemberEpoch })
		w.settle()
		return epoch
	}
	first := join("a")
	if next := join("b"); first == 0 || next != first {
		t.Errorf("the epoch went from %d to %d without a pause", first, next)
	}
	w.now = w.now.Add(assignRest(partitions, 1))
	if next := join("b"); next <= first {
		t.Errorf("after the pause, the epoch is still %d", next)
	}
}
