package kafka

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// The followers of an overloaded cluster answer so late that a leader never has a lease. Consumers
// still find their positions and get their records.
func TestConsumersReadWithoutALease(t *testing.T) {
	awaited := make(chan logio.Arrival, 1)
	w := open(t, func(c *Config) {
		c.AwaitCoordinator = func(ctx context.Context, _ string) { a, _ := logio.ArrivalOf(ctx); awaited <- a }
	})
	m := &sharer{c: w.dial(t), name: "m", topic: w.topic(t, "t", 1).ID}
	ask := func(req kmsg.Request) kmsg.Response {
		m.c.send(frameOf(1, req))
		return m.c.answer(1, req)
	}
	ask(produceOf(9, "t", record.TopicID{}, 0, -1, batchOf(t, 5, record.None)))
	log := w.cluster.log("t", 0)
	log.mu.Lock()
	log.lease.Ended = true
	epoch := int32(log.offsets.Epoch)
	log.mu.Unlock()

	for _, lastEpoch := range []int32{-1, epoch} {
		fetch := fetchOf(12, "t", record.TopicID{}, 0)
		fetch.Topics[0].Partitions[0].LastFetchedEpoch = lastEpoch
		if p := ask(fetch).(*kmsg.FetchResponse).Topics[0].Partitions[0]; p.ErrorCode != 0 || len(p.RecordBatches) == 0 {
			t.Errorf("Fetch with the last epoch %d: %+v", lastEpoch, p)
		}
	}
	list := &kmsg.ListOffsetsRequest{Version: 4, ReplicaID: -1, Topics: []kmsg.ListOffsetsRequestTopic{{Topic: "t",
		Partitions: []kmsg.ListOffsetsRequestTopicPartition{{CurrentLeaderEpoch: -1, Timestamp: logio.TimeLatest}}}}}
	if p := ask(list).(*kmsg.ListOffsetsResponse).Topics[0].Partitions[0]; p.ErrorCode != 0 || p.Offset != 5 {
		t.Errorf("ListOffsets: %+v", p)
	}
	end := &kmsg.OffsetForLeaderEpochRequest{Version: 3, ReplicaID: -1, Topics: []kmsg.OffsetForLeaderEpochRequestTopic{{Topic: "t",
		Partitions: []kmsg.OffsetForLeaderEpochRequestTopicPartition{{CurrentLeaderEpoch: epoch, LeaderEpoch: epoch}}}}}
	if p := ask(end).(*kmsg.OffsetForLeaderEpochResponse).Topics[0].Partitions[0]; p.ErrorCode != 0 || p.EndOffset != 5 {
		t.Errorf("OffsetForLeaderEpoch: %+v", p)
	}
	if p := m.fetch(1, nil).Topics[0].Partitions[0]; p.ErrorCode != 0 || len(p.AcquiredRecords) == 0 {
		t.Errorf("ShareFetch: %+v", p)
	}
	ask(&kmsg.OffsetFetchRequest{Version: 7, Group: "g", RequireStable: true})
	if len(awaited) == 0 || (<-awaited).Wait == 0 {
		t.Error("OffsetFetch has not waited for its coordinator")
	}
}
