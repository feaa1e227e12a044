package group

import (
	"slices"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

// classicJoin subscribes to topic t in group g.
func classicJoin(userData string) *kmsg.JoinGroupRequest {
	said := kmsg.ConsumerMemberMetadata{Topics: []string{"t"}, UserData: []byte(userData)}
	return &kmsg.JoinGroupRequest{Version: 3, Group: "g", SessionTimeoutMillis: 60_000, RebalanceTimeoutMillis: 60_000,
		ProtocolType: consumerProtocolType, Protocols: []kmsg.JoinGroupRequestProtocol{{Name: "range", Metadata: said.AppendTo(nil)}}}
}

func firstConsumerBeat() *kmsg.ConsumerGroupHeartbeatRequest {
	return &kmsg.ConsumerGroupHeartbeatRequest{Version: 1, Group: "g", MemberID: "modern", RebalanceTimeoutMillis: 60_000,
		SubscribedTopicNames: []string{"u"}, Topics: []kmsg.ConsumerGroupHeartbeatRequestTopic{}}
}

// awaitAnswer submits a request, and lets the delay of a first rebalance pass.
func (w *world) awaitAnswer(cl Client, req kmsg.Request) (resp kmsg.Response) {
	w.c.Submit(cl, req, func(r kmsg.Response) { resp = r })
	w.advance(3 * time.Second)
	return resp
}

func TestHiddenTopicOfAClassicMemberIsCheckedWithoutTheLockAndAudited(t *testing.T) {
	for name, requests := range map[string][2]kmsg.Request{
		"join":    {firstConsumerBeat(), classicJoin("")},
		"upgrade": {classicJoin(""), firstConsumerBeat()},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.awaitAnswer(w.client("a"), requests[0])
			var audited []string
			cl := w.client("b")
			cl.Sees = func(_ auth.ResourceType, name string) bool {
				locked := make(chan struct{})
				go func() { w.c.With("g", func(*core) {}); close(locked) }()
				select {
				case <-locked:
				case <-time.After(10 * time.Second):
					t.Error("rights are checked under the lock")
				}
				return name != "t"
			}
			cl.May = func(_ auth.Operation, kind auth.ResourceType, name string) bool {
				allowed := cl.Sees(kind, name)
				if !allowed {
					audited = append(audited, name)
				}
				return allowed
			}
			if w.awaitAnswer(cl, requests[1]); !slices.Equal(audited, []string{"t"}) {
				t.Errorf("audited refusals: %q", audited)
			}
		})
	}
}

func TestUpgradeIsRetriedIfATopicArrivesDuringTheCheck(t *testing.T) {
	w := newWorld(t)
	w.awaitAnswer(w.client("a"), classicJoin(""))
	cl, late := w.client("b"), classicJoin("")
	late.Protocols[0].Metadata = (&kmsg.ConsumerMemberMetadata{Topics: []string{"hidden"}}).AppendTo(nil)
	cl.Sees = func(_ auth.ResourceType, name string) bool {
		w.c.Submit(w.client("c"), late, func(kmsg.Response) {})
		return name != "hidden"
	}
	if r := w.awaitAnswer(cl, firstConsumerBeat()).(*kmsg.ConsumerGroupHeartbeatResponse); r.ErrorCode != kerr.CoordinatorLoadInProgress.Code {
		t.Errorf("the upgrade got %s", code(r.ErrorCode))
	}
}
