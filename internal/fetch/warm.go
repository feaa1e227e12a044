package fetch

import (
	"context"
	"maps"
	"slices"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/record"
)

// Warm asks for warmBytes of each partition, and lets each broker wait for warmWaitMs.
// A broker reads fewer partitions at a time for a client that asks for less.
const warmBytes, warmWaitMs = 1 << 20, 1000

// Warm makes the leaders load several partitions from their bucket at the same time, from these
// offsets on. Later reads then find the records in the leaders' caches, and report any error.
func (t *Topic) Warm(ctx context.Context, offsets map[int32]record.Offset) {
	byLeader := map[int32][]kmsg.FetchRequestTopicPartition{}
	for _, n := range slices.Sorted(maps.Keys(offsets)) {
		q, leader := kmsg.NewFetchRequestTopicPartition(), t.Partitions[n].leader
		q.Partition, q.FetchOffset, q.PartitionMaxBytes = n, int64(offsets[n]), warmBytes
		byLeader[leader] = append(byLeader[leader], q)
	}
	for leader, partitions := range byLeader {
		req := kmsg.NewPtrFetchRequest()
		// The broker answers when all its reads have ended, also with less than MinBytes.
		req.MaxWaitMillis, req.MinBytes = warmWaitMs, int32(len(partitions))*warmBytes
		req.Topics = []kmsg.FetchRequestTopic{{Topic: t.Name, TopicID: t.ID, Partitions: partitions}}
		_, _ = t.Partitions[0].client.Broker(int(leader)).Request(ctx, req)
	}
}
