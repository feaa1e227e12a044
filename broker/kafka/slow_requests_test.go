package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"
)

func TestRebalancesWaitWithoutAnswerMemory(t *testing.T) {
	for _, msg := range []kmsg.Request{&kmsg.JoinGroupRequest{}, &kmsg.SyncGroupRequest{}} {
		x := &exchange{request: request{msg: msg}, decoded: memoryCharge{bytes: 70_000 * namedBytes}}
		if n := new(Server).answerEstimate(x); n != 0 {
			t.Errorf("%T reserves %d bytes", msg, n)
		}
	}
}
