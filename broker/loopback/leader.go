package loopback

// The requests that the leader of a partition answers. Each makes one attempt, and returns one
// result for each partition, in the caller's order. No partition may be in a request twice.
// Produce and Fetch name topics by id, so they never reach a new topic of the same name.

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"iter"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/kafka"
	"tidewater/internal/record"
)

// Position is the offset of the next record to read, and the leader epoch of the record before it.
// Each is -1 if it is unknown.
type Position struct {
	Offset int64
	Epoch  int32
}

// NoPosition is the position of a partition that has none yet.
var NoPosition = Position{-1, -1}

// PartitionOffset is a position in a partition.
type PartitionOffset struct {
	Topic     cluster.TopicRef
	Partition int32
	Position
	// Metadata is the text that a group commits with the offset.
	Metadata string
}

// partitionKey finds a partition in a response that names topics by name.
type partitionKey struct {
	topic     string
	partition int32
}

// codeError is CodeError with the partition as its subject.
func (k partitionKey) codeError(code int16, message *string) error {
	if code == 0 {
		return nil
	}
	return CodeError(fmt.Sprintf("topic %s, partition %d", k.topic, k.partition), code, message)
}

func (p *PartitionOffset) key() partitionKey { return partitionKey{p.Topic.Name, p.Partition} }

// ByTopic yields each run of partitions in the same topic, with their entries for a request.
func ByTopic[E any](partitions []PartitionOffset, entry func(PartitionOffset) E) iter.Seq2[cluster.TopicRef, []E] {
	return func(yield func(cluster.TopicRef, []E) bool) {
		var run []E
		for i, p := range partitions {
			if run = append(run, entry(p)); i+1 < len(partitions) && partitions[i+1].Topic.ID == p.Topic.ID {
				continue
			}
			if !yield(p.Topic, run) {
				return
			}
			run = nil
		}
	}
}

// ProduceOptions says how Produce writes.
type ProduceOptions struct {
	// TransactionalID is nil outside transactions.
	TransactionalID *string
	// Timeout is how long the leader waits for the commit.
	Timeout time.Duration
}

// ProduceResult is the outcome of one batch. The response is nil if the whole request has failed.
type ProduceResult struct {
	*kmsg.ProduceResponseTopicPartition
	Err error
}

// Produce appends batches to partitions of one topic, with acks=all.
func (c Client) Produce(ctx context.Context, leader int32, topic cluster.TopicRef, opts ProduceOptions,
	batches ...kmsg.ProduceRequestTopicPartition,
) []ProduceResult {
	resp, err := Call[*kmsg.ProduceResponse](ctx, c, leader, &kmsg.ProduceRequest{Version: 13, Acks: -1, TransactionID: opts.TransactionalID,
		TimeoutMillis: int32(opts.Timeout.Milliseconds()), Topics: []kmsg.ProduceRequestTopic{{TopicID: topic.ID, Partitions: batches}}})
	if err == nil && (len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != len(batches)) {
		err = ErrIncomplete
	}
	results := slices.Repeat([]ProduceResult{{Err: err}}, len(batches))
	if err != nil {
		return results
	}
	for i := range results {
		got := &resp.Topics[0].Partitions[i] // the response has the order of the request
		results[i] = ProduceResult{got, partitionKey{topic.Name, got.Partition}.codeError(got.ErrorCode, got.ErrorMessage)}
	}
	return results
}

// BatchTooLarge reports whether Produce has failed because of the size of the batch.
func BatchTooLarge(err error) bool {
	return errors.Is(err, kerr.MessageTooLarge) || errors.Is(err, kerr.RecordListTooLarge)
}

// BatchRefused reports whether Produce has failed because of the records themselves. The leader has
// then stored none of them, and would refuse the same batch again.
func BatchRefused(err error) bool {
	return BatchTooLarge(err) || errors.Is(err, kerr.InvalidRecord) || errors.Is(err, kerr.CorruptMessage) || errors.Is(err, kerr.InvalidTimestamp)
}

// FetchOptions says how Fetch reads.
type FetchOptions struct {
	// Committed leaves out open transactions, and lists the aborted ones.
	Committed bool
	// Bytes limits the records, except that a leader returns one whole batch. If that has more than
	// BatchBytes, its partition gets kerr.MessageTooLarge. BatchBytes is at least Bytes, or 0 for no
	// limit.
	Bytes, BatchBytes int
	// Wait is how long a leader may wait for records.
	Wait time.Duration
}

// FetchResult has the response for one partition, or its error. Both are nil if the leader has left
// the partition out, as it does for a client that is over its quota.
type FetchResult struct {
	*kmsg.FetchResponseTopicPartition
	Err error
}

// Fetch reads batches. The first partitions get the bytes first. If a position has an epoch, the
// leader checks that its log has not diverged there (KIP-595).
func (c Client) Fetch(ctx context.Context, leader int32, opts FetchOptions, from ...PartitionOffset) []FetchResult {
	req := kmsg.NewPtrFetchRequest()
	req.Version, req.IsolationLevel = 13, isolationLevel(opts.Committed)
	req.MinBytes, req.MaxBytes, req.MaxWaitMillis = 1, int32(opts.Bytes), int32(opts.Wait.Milliseconds())
	if opts.BatchBytes > 0 {
		req.UnknownTags.Set(kafka.BatchLimitTag, binary.BigEndian.AppendUint32(nil, uint32(opts.BatchBytes)))
	}
	entry := func(p PartitionOffset) kmsg.FetchRequestTopicPartition {
		e := kmsg.NewFetchRequestTopicPartition()
		e.Partition, e.FetchOffset, e.LastFetchedEpoch, e.PartitionMaxBytes = p.Partition, p.Offset, p.Epoch, req.MaxBytes
		return e
	}
	for topic, entries := range ByTopic(from, entry) {
		req.Topics = append(req.Topics, kmsg.FetchRequestTopic{TopicID: topic.ID, Partitions: entries})
	}
	resp, err := Call[*kmsg.FetchResponse](ctx, c, leader, req)
	if err == nil {
		err = CodeError("fetch", resp.ErrorCode, nil)
	}
	results := slices.Repeat([]FetchResult{{Err: err}}, len(from))
	if err != nil {
		return results
	}

	answered := map[record.PartitionID]*kmsg.FetchResponseTopicPartition{}
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			answered[record.PartitionID{Topic: t.TopicID, Partition: t.Partitions[i].Partition}] = &t.Partitions[i]
		}
	}
	for i, p := range from {
		if got := answered[record.PartitionID{Topic: p.Topic.ID, Partition: p.Partition}]; got != nil && got.ErrorCode != 0 {
			results[i].Err = p.key().codeError(got.ErrorCode, nil)
		} else {
			results[i].FetchResponseTopicPartition = got
		}
	}
	return results
}

func isolationLevel(committed bool) int8 {
	if committed {
		return 1
	}
	return 0
}

// OffsetResult is what ListOffsets has found in one partition.
type OffsetResult struct {
	Position
	Err error
}

// ListOffsets finds the first offsets at or after a time, in milliseconds since the Unix epoch. The
// time -2 stands for the start of a log. The time -1 stands for its end, which is the last stable
// offset with committed. The offset is -1 if no record is that new.
func (c Client) ListOffsets(ctx context.Context, leader int32, timestamp int64, committed bool, partitions []PartitionOffset) []OffsetResult {
	req := &kmsg.ListOffsetsRequest{Version: 7, ReplicaID: -1, IsolationLevel: isolationLevel(committed)}
	entry := func(p PartitionOffset) kmsg.ListOffsetsRequestTopicPartition {
		return kmsg.ListOffsetsRequestTopicPartition{Partition: p.Partition, CurrentLeaderEpoch: -1, Timestamp: timestamp}
	}
	for topic, entries := range ByTopic(partitions, entry) {
		req.Topics = append(req.Topics, kmsg.ListOffsetsRequestTopic{Topic: topic.Name, Partitions: entries})
	}
	resp, err := Call[*kmsg.ListOffsetsResponse](ctx, c, leader, req)
	results := slices.Repeat([]OffsetResult{{NoPosition, cmp.Or(err, ErrIncomplete)}}, len(partitions))
	if err != nil {
		return results
	}
	index := indexOf(partitions)
	for _, t := range resp.Topics {
		for _, got := range t.Partitions {
			key := partitionKey{t.Topic, got.Partition}
			if i, asked := index[key]; asked {
				results[i] = OffsetResult{Position{got.Offset, got.LeaderEpoch}, key.codeError(got.ErrorCode, nil)}
			}
		}
	}
	return results
}

func indexOf(partitions []PartitionOffset) map[partitionKey]int {
	index := make(map[partitionKey]int, len(partitions))
	for i, p := range partitions {
		index[p.key()] = i
	}
	return index
}
