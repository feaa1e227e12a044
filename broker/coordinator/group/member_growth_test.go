package group

import (
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// In a full pool, a member can repeat what it has said, but cannot add one byte. A request that
// leaves a field out gets no credit for it, because the member keeps that field.
func TestMemberCannotGrowInAFullPool(t *testing.T) {
	long, topics := new("a text that only the first request has"), []string{"t"}
	for name, request := range map[string]func(first bool, epoch int32, text string) kmsg.Request{
		"consumer": func(first bool, epoch int32, text string) kmsg.Request {
			r := &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: "g", MemberID: "m", MemberEpoch: epoch, RebalanceTimeoutMillis: 60_000, RackID: &text}
			if first {
				r.InstanceID, r.ServerAssignor, r.SubscribedTopicNames = long, new(assignorUniform), topics
				r.Topics = []kmsg.ConsumerGroupHeartbeatRequestTopic{}
			}
			return r
		},
		"share": func(first bool, epoch int32, text string) kmsg.Request {
			r := &kmsg.ShareGroupHeartbeatRequest{GroupID: "g", MemberID: "m", MemberEpoch: epoch, RackID: &text}
			if first {
				r.SubscribedTopicNames = topics
			}
			return r
		},
		"streams": func(first bool, epoch int32, text string) kmsg.Request {
			r := &kmsg.StreamsGroupHeartbeatRequest{Group: "g", MemberID: "m", MemberEpoch: epoch, RebalanceTimeoutMillis: 60_000, RackID: &text}
			if first {
				r.ProcessID, r.ClientTags = long, []kmsg.StreamsGroupHeartbeatRequestClientTag{{Key: *long}}
				r.ActiveTasks, r.StandbyTasks, r.WarmupTasks = []kmsg.TaskIDs{}, []kmsg.TaskIDs{}, []kmsg.TaskIDs{}
				r.Topology = &topology{Subtopologies: []subtopology{{SubtopologyID: "0", SourceTopics: topics}}}
			}
			return r
		},
	} {
		t.Run(name, func(t *testing.T) {
			w, epoch := newWorld(t), joining
			w.topic("t", 1)
			beat := func(text string) (code int16) {
				w.c.Submit(w.client("m"), request(epoch == joining, epoch, text), func(r kmsg.Response) {
					fields := reflect.ValueOf(r).Elem()
					code, epoch = int16(fields.FieldByName("ErrorCode").Int()), int32(fields.FieldByName("MemberEpoch").Int())
				})
				w.settle()
				return code
			}
			joined := beat("r")
			defer w.c.memoryBudget.reserve(w.client("m").payer(), w.c.memoryBudget.Max())()
			if same, longer := beat("r"), beat("rr"); joined != 0 || same != 0 || longer != kerr.GroupMaxSizeReached.Code {
				t.Errorf("the join got code %d, the same rack %d, and a longer one %d", joined, same, longer)
			}
		})
	}
}

// The same holds for a classic member, in a group of either protocol. Its later joins leave the
// instance id out.
func TestClassicMemberCannotGrowInAFullPool(t *testing.T) {
	for _, kind := range []string{"classic", "consumer"} {
		t.Run(kind, func(t *testing.T) {
			w, id := newWorld(t), ""
			w.topic("t", 1)
			if kind == "consumer" {
				w.awaitAnswer(w.client("other"), firstConsumerBeat())
			}
			join := func(instance *string, userData string) int16 {
				req := classicJoin(userData)
				req.MemberID, req.InstanceID = id, instance
				r := w.awaitAnswer(w.client("m"), req).(*kmsg.JoinGroupResponse)
				id = r.MemberID
				return r.ErrorCode
			}
			joined := join(new("a text that only the first request has"), "r")
			defer w.c.memoryBudget.reserve(w.client("m").payer(), w.c.memoryBudget.Max())()
			if same, longer := join(nil, "r"), join(nil, "rr"); joined != 0 || same != 0 || longer != kerr.GroupMaxSizeReached.Code {
				t.Errorf("the join got code %d, the same data %d, and longer ones %d", joined, same, longer)
			}
		})
	}
}
