package browse

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/loop"
)

// Log is a topic as Read needs it.
type Log interface {
	Partitions() int32
	// Offsets answers like Kafka's ListOffsets for each of the partitions, in their order.
	// timestamp is in milliseconds, or Earliest or Latest. If no record is that new, the offset is
	// negative.
	Offsets(ctx context.Context, partitions []int32, timestamp int64, committed bool) []OffsetResult
	// Fetch returns at least one whole batch, beginning with the one that has offset.
	Fetch(ctx context.Context, partition int32, offset int64, bytesMax int32, committed bool) (FetchResult, error)
	// FetchMany fetches committed batches of several partitions, once. The results have the order of
	// the positions. A partition that fails, or whose first batch is too large, has no batches.
	FetchMany(ctx context.Context, positions []Position) []FetchResult
}

// Position is what Log.FetchMany reads of one partition.
type Position struct {
	Partition int32
	Offset    int64
	BytesMax  int32
}

// The special timestamps of Log.Offsets.
const (
	Latest   = -1
	Earliest = -2
)

// OffsetResult is the answer of Log.Offsets for one partition.
type OffsetResult struct {
	Offset int64
	Err    error
}

// FetchResult is the answer of Log.Fetch.
type FetchResult struct {
	Batches []byte // the last batch may be cut short
	Aborted []kmsg.FetchResponseTopicPartitionAbortedTransaction
}

const (
	// attemptsMax and retryPause bridge the election of a leader. They are short, because a page is
	// better without one partition than late.
	attemptsMax = 4
	retryPause  = 150 * time.Millisecond
	// listTimeout limits the wait for a broker that does not answer. A search by time gets longer,
	// because it may read from the bucket.
	listTimeout   = 4 * time.Second
	searchTimeout = 12 * time.Second
)

// Topic is a Log that uses a Kafka client. Unlike internal/fetch, it does not wait for a partition
// without a leader, and lists the offsets of all partitions together. It has one caller at a time.
type Topic struct {
	client  *kgo.Client
	name    string
	id      [16]byte
	leaders []int32
}

// Open looks up a topic. Its error wraps the Kafka error, if there is one.
func Open(ctx context.Context, client *kgo.Client, name string) (*Topic, error) {
	t := &Topic{client: client, name: name}
	return t, t.refresh(ctx)
}

func (t *Topic) refresh(ctx context.Context) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &t.name}}
	resp, err := req.RequestWith(ctx, t.client)
	if err == nil && len(resp.Topics) != 1 {
		err = kerr.UnknownTopicOrPartition
	}
	if err == nil {
		err = kerr.ErrorForCode(resp.Topics[0].ErrorCode)
	}
	if err != nil {
		return fmt.Errorf("look up topic %s: %w", t.name, err)
	}
	if t.leaders == nil { // later changes of the topic are for the next Open
		t.id, t.leaders = resp.Topics[0].TopicID, make([]int32, len(resp.Topics[0].Partitions))
	}
	for _, p := range resp.Topics[0].Partitions {
		if p.Partition >= 0 && int(p.Partition) < len(t.leaders) {
			t.leaders[p.Partition] = p.Leader
		}
	}
	return nil
}

// Partitions implements Log.
func (t *Topic) Partitions() int32 { return int32(len(t.leaders)) }

func isolation(committed bool) int8 {
	if committed {
		return 1
	}
	return 0
}

// Offsets implements Log. The client splits the request by leader, and retries.
func (t *Topic) Offsets(ctx context.Context, partitions []int32, timestamp int64, committed bool) []OffsetResult {
	timeout := listTimeout
	if timestamp >= 0 {
		timeout = searchTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	listed, index := make([]OffsetResult, len(partitions)), map[int32]int{}
	asked := kmsg.ListOffsetsRequestTopic{Topic: t.name}
	for i, p := range partitions {
		listed[i].Err, index[p] = errNoAnswer, i
		if t.leaders[p] < 0 {
			listed[i].Err = kerr.LeaderNotAvailable
			continue
		}
		one := kmsg.NewListOffsetsRequestTopicPartition()
		one.Partition, one.Timestamp = p, timestamp
		asked.Partitions = append(asked.Partitions, one)
	}
	if len(asked.Partitions) == 0 {
		return listed
	}
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel, req.Topics = isolation(committed), []kmsg.ListOffsetsRequestTopic{asked}
	for _, shard := range t.client.RequestSharded(ctx, req) {
		resp, ok := shard.Resp.(*kmsg.ListOffsetsResponse)
		if !ok || shard.Err != nil {
			continue
		}
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				if i, ok := index[p.Partition]; ok {
					listed[i] = OffsetResult{p.Offset, kerr.ErrorForCode(p.ErrorCode)}
				}
			}
		}
	}
	return listed
}

var (
	errNoAnswer = errors.New("its leader did not answer in time")
	errEmpty    = errors.New("the broker returned no records; your quota may be used up")
)

// Fetch implements Log.
func (t *Topic) Fetch(ctx context.Context, partition int32, offset int64, bytesMax int32, committed bool) (FetchResult, error) {
	for attempt := 1; ; attempt++ {
		got, err := t.fetchOnce(ctx, partition, offset, bytesMax, committed)
		var refused *kerr.Error
		if err == nil || attempt == attemptsMax || errors.As(err, &refused) && !refused.Retriable {
			return got, err
		}
		if err := loop.Sleep(ctx, retryPause); err != nil {
			return FetchResult{}, err
		}
		if err := t.refresh(ctx); err != nil {
			return FetchResult{}, err
		}
	}
}

func (t *Topic) fetchOnce(ctx context.Context, partition int32, offset int64, bytesMax int32, committed bool) (FetchResult, error) {
	if t.leaders[partition] < 0 {
		return FetchResult{}, kerr.LeaderNotAvailable
	}
	answers, err := t.fetchFrom(ctx, t.leaders[partition], committed, Position{partition, offset, bytesMax})
	if err != nil {
		return FetchResult{}, err
	}
	p := answers[0]
	if err = kerr.ErrorForCode(p.ErrorCode); err == nil && len(p.RecordBatches) == 0 {
		err = errEmpty
	}
	return FetchResult{p.RecordBatches, p.AbortedTransactions}, err
}

// FetchMany implements Log, with one request for each leader.
func (t *Topic) FetchMany(ctx context.Context, positions []Position) []FetchResult {
	byLeader, index := map[int32][]Position{}, map[int32]int{}
	for i, p := range positions {
		if leader := t.leaders[p.Partition]; leader >= 0 {
			byLeader[leader], index[p.Partition] = append(byLeader[leader], p), i
		}
	}
	results := make([]FetchResult, len(positions))
	for leader, own := range byLeader { // the order does not matter
		answers, _ := t.fetchFrom(ctx, leader, true, own...) // Fetch retries and reports
		for _, p := range answers {
			if i, ok := index[p.Partition]; ok && p.ErrorCode == 0 {
				// Without a copy, one result would keep the whole response in memory.
				results[i] = FetchResult{bytes.Clone(p.RecordBatches), p.AbortedTransactions}
			}
		}
	}
	return results
}

// fetchFrom sends one Fetch, and returns an answer for each position.
func (t *Topic) fetchFrom(ctx context.Context, leader int32, committed bool, positions ...Position) ([]kmsg.FetchResponseTopicPartition, error) {
	req := kmsg.NewPtrFetchRequest()
	req.MinBytes, req.MaxBytes, req.MaxWaitMillis, req.IsolationLevel = 1, 0, 250, isolation(committed)
	req.Topics = []kmsg.FetchRequestTopic{{Topic: t.name, TopicID: t.id}}
	for _, p := range positions {
		one := kmsg.NewFetchRequestTopicPartition()
		one.Partition, one.FetchOffset, one.PartitionMaxBytes = p.Partition, p.Offset, p.BytesMax
		req.Topics[0].Partitions, req.MaxBytes = append(req.Topics[0].Partitions, one), req.MaxBytes+p.BytesMax
	}
	resp, err := req.RequestWith(ctx, t.client.Broker(int(leader)))
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, err
	}
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != len(positions) {
		return nil, errEmpty
	}
	return resp.Topics[0].Partitions, nil
}
