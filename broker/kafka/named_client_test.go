package kafka

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// A log slows only the calls that name a client. A Fetch above the end needs a round of Raft, too.
func TestRequestsThatUseRaftNameTheirClient(t *testing.T) {
	w := open(t, nil)
	w.topic(t, "t", 1)
	trim := &kmsg.DeleteRecordsRequest{Topics: []kmsg.DeleteRecordsRequestTopic{{Topic: "t", Partitions: make([]kmsg.DeleteRecordsRequestTopicPartition, 1)}}}
	c := w.dial(t)
	for _, req := range []kmsg.Request{fetchOf(11, "t", record.TopicID{}, 99), trim} {
		c.send(frameOf(1, req))
		c.answer(1, req)
		w.cluster.log("t", 0).with(func(l *fakeLog) {
			if !l.named {
				t.Errorf("%T reaches the log without its client", req)
			}
			l.named = false
		})
	}
}
