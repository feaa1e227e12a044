package group

import (
	"reflect"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// While a write of the group is on its way, a member repeats a small request with a large answer.
func TestWaitingAnswersOfAUserAreLimited(t *testing.T) {
	const partitions, repeats = 10_000, 1000
	for name, first := range map[string]kmsg.Request{
		"consumer": firstConsumerBeat(),
		"share":    &kmsg.ShareGroupHeartbeatRequest{GroupID: "g", MemberID: "m", SubscribedTopicNames: []string{"u"}},
	} {
		t.Run(name, func(t *testing.T) {
			w := newWorld(t)
			w.topic("u", partitions)
			w.awaitAnswer(w.client("m"), first)
			w.awaitAnswer(w.client("m"), first) // a share group assigns only initialized partitions
			w.log.Hold = true
			waiting, refused := 0, 0
			for i := range repeats {
				rack := new(string(rune('a' + i%2))) // each change is a write
				switch r := first.(type) {
				case *kmsg.ConsumerGroupHeartbeatRequest:
					r.RackID = rack
				case *kmsg.ShareGroupHeartbeatRequest:
					r.RackID = rack
				}
				waiting++
				w.c.Submit(w.client("m"), first, func(r kmsg.Response) {
					waiting--
					refused += flag(errorCodeOf(r) == kerr.CoordinatorLoadInProgress.Code)
				})
			}
			if waiting*4*partitions > waitingBytesMax+4*partitions || refused != repeats-waiting {
				t.Errorf("%d answers wait, and %d requests were refused", waiting, refused)
			}
			other, answered := firstConsumerBeat(), false
			other.Group = "another"
			w.c.Submit(Client{User: "another"}, other, func(kmsg.Response) { answered = true })
			if answered {
				t.Error("another user was refused")
			}
			w.log.Release()
			if w.settle(); waiting != 0 || len(w.c.memoryBudget.waiting) != 0 {
				t.Errorf("after the commit, %d answers wait, and these count: %v", waiting, w.c.memoryBudget.waiting)
			}
		})
	}
}

func TestWaitingJoinsOfAClassicMemberInAConsumerGroupAreLimited(t *testing.T) {
	w := newWorld(t)
	w.topic("t", 1)
	w.awaitAnswer(w.client("other"), firstConsumerBeat())
	id := w.awaitAnswer(w.client("m"), classicJoin("")).(*kmsg.JoinGroupResponse).MemberID
	w.log.Hold = true
	waiting := 0
	for range 20 {
		req := classicJoin(string(make([]byte, waitingBytesMax/8)))
		req.MemberID = id
		waiting++
		w.c.Submit(w.client("m"), req, func(kmsg.Response) { waiting-- })
	}
	if waiting != 8 {
		t.Errorf("%d joins wait, want 8", waiting)
	}
}

func errorCodeOf(r kmsg.Response) int16 {
	return int16(reflect.ValueOf(r).Elem().FieldByName("ErrorCode").Int())
}
