package group

import (
	"context"
	"math"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Shows that a group which is hidden for its topics says nothing of what the client may
// do to it: 0 would say that it may do nothing.
func TestHiddenGroupTellsNoOperations(t *testing.T) {
	w := newWorld(t)
	w.topic("mine", 1)
	beat := kmsg.NewPtrConsumerGroupHeartbeatRequest()
	beat.Version, beat.Group, beat.MemberID, beat.RebalanceTimeoutMillis = 1, "g", "m", 60_000
	beat.SubscribedTopicNames, beat.Topics = []string{"mine"}, []kmsg.ConsumerGroupHeartbeatRequestTopic{}
	w.submit("join", "m", beat)
	describe := func() kmsg.ConsumerGroupDescribeResponseGroup {
		req := kmsg.NewPtrConsumerGroupDescribeRequest()
		req.Groups, req.IncludeAuthorizedOperations = []string{"g"}, true
		resp, err := w.c.Do(t.Context(), w.client("m"), req)
		if err != nil {
			t.Fatal(err)
		}
		return resp.(*kmsg.ConsumerGroupDescribeResponse).Groups[0]
	}
	if g := describe(); g.ErrorCode != 0 || g.AuthorizedOperations != 8 || len(g.Members) != 1 {
		t.Errorf("to a client that sees the topic: %+v", g)
	}
	w.rights = []string{"g"}
	if g := describe(); g.ErrorCode != kerr.TopicAuthorizationFailed.Code || g.AuthorizedOperations != math.MinInt32 || g.Members != nil {
		t.Errorf("to a client that does not: %+v", g)
	}
}

// Shows that a member of a streams group needs the right to read the group, and to describe every
// topic that its topology names.
func TestStreamsMemberNeedsRights(t *testing.T) {
	info := []kmsg.TopicInfo{{Topic: "theirs"}}
	for name, line := range map[string]struct {
		group string
		part  subtopology
		want  *kerr.Error
	}{
		"all allowed":        {"g", subtopology{}, nil},
		"group":              {"theirs", subtopology{}, kerr.GroupAuthorizationFailed},
		"source":             {"g", subtopology{SourceTopics: []string{"theirs"}}, kerr.TopicAuthorizationFailed},
		"repartition sink":   {"g", subtopology{RepartitionSinkTopics: []string{"theirs"}}, kerr.TopicAuthorizationFailed},
		"repartition source": {"g", subtopology{RepartitionSourceTopics: info}, kerr.TopicAuthorizationFailed},
		"changelog":          {"g", subtopology{StateChangelogTopics: info}, kerr.TopicAuthorizationFailed},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.topic("mine", 1)
			w.rights = []string{"g", "mine"}
			req := kmsg.NewPtrStreamsGroupHeartbeatRequest()
			req.Group, req.MemberID, req.ProcessID, req.RebalanceTimeoutMillis = line.group, "m", new(string), 60_000
			req.ActiveTasks, req.StandbyTasks, req.WarmupTasks = []kmsg.TaskIDs{}, []kmsg.TaskIDs{}, []kmsg.TaskIDs{}
			line.part.SubtopologyID, line.part.SourceTopics = "0", append(line.part.SourceTopics, "mine")
			req.Topology = &topology{Subtopologies: []subtopology{line.part}}
			var got *StreamsAnswer
			w.c.Submit(w.client("m"), req, func(r kmsg.Response) { got = r.(*StreamsAnswer) })
			w.settle()
			if got == nil {
				t.Fatal("no answer")
			}
			want := int16(0)
			if line.want != nil {
				want = line.want.Code
			}
			if got.ErrorCode != want {
				t.Errorf("answered %v, want %v", kerr.ErrorForCode(got.ErrorCode), line.want)
			}
		})
	}
}

func TestSlowRequestRestsAfterItsTurn(t *testing.T) {
	for held, want := range map[time.Duration]time.Duration{slowHold - 1: 0, slowHold: restFactor * slowHold, time.Minute: restMax} {
		now, rest := time.Unix(0, 0), time.Duration(-1)
		cl := Client{Turn: func(_ context.Context, submit func() time.Duration) { rest = submit() }}
		cl.inTurn(t.Context(), func(cl Client) {
			now = now.Add(time.Hour) // a wait for the lock does not count
			cl.timed(func(*core) { now = now.Add(held) })(&core{cfg: &Config{Now: func() time.Time { return now }}})
		})
		if rest != want {
			t.Errorf("after %v with the lock, the turn lasts %v, want %v", held, rest, want)
		}
	}
}
