package loopback

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
)

var (
	topicA, topicB = cluster.TopicRef{ID: record.TopicID{1}, Name: "a"}, cluster.TopicRef{ID: record.TopicID{2}, Name: "b"}
	partitions     = []PartitionOffset{{Topic: topicA}, {Topic: topicA, Partition: 1}, {Topic: topicB}}
)

func answering(resp kmsg.Response) Client {
	return Client{Send: func(context.Context, int32, kmsg.Request) (kmsg.Response, error) { return resp, nil }}
}

// A partition that a response lacks must not look like an ack, or like the offset 0.
func TestMissingPartitionIsAnError(t *testing.T) {
	ctx := t.Context()
	_, offsetFetch := answering(&kmsg.OffsetFetchResponse{Groups: make([]kmsg.OffsetFetchResponseGroup, 1)}).FetchOffsets(ctx, 1, "g", true, partitions)
	empty := Client{Send: func(_ context.Context, _ int32, req kmsg.Request) (kmsg.Response, error) {
		return req.ResponseKind(), nil
	}}
	for api, err := range map[string]error{
		"OffsetFetch":  offsetFetch,
		"OffsetCommit": empty.CommitOffsets(ctx, RetryPolicy{Retriable: kerr.IsRetriable}, &GroupMember{Group: "g"}, partitions),
		"Produce":      empty.Produce(ctx, 1, topicA, ProduceOptions{}, kmsg.ProduceRequestTopicPartition{})[0].Err,
		"ListOffsets":  empty.ListOffsets(ctx, 1, -1, true, partitions)[2].Err,
	} {
		if !errors.Is(err, ErrIncomplete) {
			t.Errorf("%s: %v", api, err)
		}
	}
}

func TestFetchReturnsResultsInTheCallersOrder(t *testing.T) {
	got := answering(&kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{
		{TopicID: topicB.ID, Partitions: []kmsg.FetchResponseTopicPartition{{HighWatermark: 7}}},
		{TopicID: topicA.ID, Partitions: []kmsg.FetchResponseTopicPartition{{Partition: 1, ErrorCode: kerr.OffsetOutOfRange.Code}}},
	}}).Fetch(t.Context(), 1, FetchOptions{}, partitions...)
	if got[0] != (FetchResult{}) || !errors.Is(got[1].Err, kerr.OffsetOutOfRange) || got[2].HighWatermark != 7 {
		t.Errorf("got %+v", got)
	}
}

func TestRetriesFollowTheCoordinatorUntilThePolicyGivesUp(t *testing.T) {
	for failure, want := range map[error][]int32{nil: {1}, kerr.GroupAuthorizationFailed: {1}, kerr.NotCoordinator: {1, 2, 3}} {
		synctest.Test(t, func(t *testing.T) {
			var asked []int32
			moving := Client{Send: func(context.Context, int32, kmsg.Request) (kmsg.Response, error) {
				return &kmsg.FindCoordinatorResponse{NodeID: int32(len(asked) + 1)}, nil
			}}
			retry := RetryPolicy{Retriable: kerr.IsRetriable, Pause: 2 * time.Second, Timeout: 3 * time.Second}
			err := moving.AtCoordinator(t.Context(), retry, GroupCoordinator, "g", func(node int32) error {
				asked = append(asked, node)
				return failure
			})
			if !errors.Is(err, failure) || !slices.Equal(asked, want) {
				t.Errorf("%v: asked brokers %v and got %v, want %v", failure, asked, err, want)
			}
		})
	}
}
