package kafka

import (
	"context"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/record"
)

// A large answer waits for memory before it is encoded, and counts meanwhile. One user cannot have
// any number of them waiting.
func TestUnencodedAnswersCountWhileTheyWait(t *testing.T) {
	const size = 1 << 20
	w := open(t, func(c *Config) {
		c.Memory = pools(memory.Sizes{memory.Answers: size, memory.DecodedRequests: size})
		c.Groups = scriptedGroups{fill: func(r kmsg.Response) { r.(*kmsg.SyncGroupResponse).MemberAssignment = make([]byte, size) }}
	})
	var other fair.Share
	w.limits.answers.Join(&other, fair.Client{User: "other"})
	defer other.Leave()
	other.Add(size)
	c, req := w.dial(t), &kmsg.SyncGroupRequest{}
	c.send(frameOf(1, req))
	until(t, "the answer waits", func() bool { return w.limits.answers.Waiting() == 1 })
	if n := w.limits.decoded.Used(); n < size {
		t.Fatalf("the waiting answer counts as %d bytes", n)
	}
	w.dial(t).send(frameOf(1, req))
	until(t, "the second connection is closed", func() bool {
		return strings.Contains(w.logged.String(), "too many answers") && w.Stats().Connections == 1
	})
	other.Add(-size)
	if got := c.answer(1, req).(*kmsg.SyncGroupResponse); len(got.MemberAssignment) != size || w.limits.decoded.Used() != 0 {
		t.Errorf("the assignment has %d bytes, and %d still count", len(got.MemberAssignment), w.limits.decoded.Used())
	}
}

func TestShareLagsWaitForOtherBrokersInTurnsOfTheirOwn(t *testing.T) {
	asked := make(chan struct{})
	w := open(t, func(c *Config) {
		c.Ends = func(_ context.Context, ids []record.PartitionID) []record.Offset {
			close(asked)
			<-t.Context().Done()
			return make([]record.Offset, len(ids))
		}
	})
	w.dial(t).send(frameOf(1, &kmsg.DescribeShareGroupOffsetsRequest{Version: 1, Groups: []kmsg.DescribeShareGroupOffsetsRequestGroup{
		{GroupID: "g", Topics: []kmsg.DescribeShareGroupOffsetsRequestGroupTopic{{Topic: "t", Partitions: []int32{1}}}}}}))
	<-asked
	if own, common := w.limits.shareLags.Used(), w.limits.building.Used(); own != 1 || common != 0 {
		t.Errorf("the request holds %d own turns and %d common ones", own, common)
	}
}
