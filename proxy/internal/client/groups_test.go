package client

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/security/auth"
)

func TestOffsetsArriveInSmallResponses(t *testing.T) {
	most := 0
	c := New(1, func(_ context.Context, _ auth.Client, _ int32, req kmsg.Request) (kmsg.Response, error) {
		fetch, ok := req.(*kmsg.OffsetFetchRequest)
		if !ok {
			return &kmsg.FindCoordinatorResponse{NodeID: 1}, nil
		}
		var got kmsg.OffsetFetchResponseGroupTopic
		for _, n := range fetch.Groups[0].Topics[0].Partitions {
			got.Partitions = append(got.Partitions, kmsg.OffsetFetchResponseGroupTopicPartition{Partition: n, Offset: int64(n)})
		}
		most = max(most, len(got.Partitions))
		return &kmsg.OffsetFetchResponse{Groups: []kmsg.OffsetFetchResponseGroup{{Topics: []kmsg.OffsetFetchResponseGroupTopic{got}}}}, nil
	}).As(auth.Client{Principal: "User:a", Host: "10.0.0.1"})
	var positions []*PartitionPosition
	for n := range int32(600) {
		positions = append(positions, &PartitionPosition{Topic: &Topic{}, Partition: n})
	}
	next := int64(0)
	err := c.Committed(t.Context(), "g", positions, func(o Offset) error {
		if o.Offset != next || int64(o.Partition) != next {
			t.Errorf("offset %d is %+v", next, o)
		}
		next++
		return nil
	})
	if err != nil || next != 600 || most != offsetsAtOnce {
		t.Errorf("%d offsets, up to %d at once: %v", next, most, err)
	}
}
