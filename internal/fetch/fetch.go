// Package fetch reads a partition's record batches over the Kafka API as the
// bytes they are, where a consumer would decode them: for proofs that compare
// bytes (verify, the demo, tests), against any broker.
//
// A Partition starts no goroutine and keeps no fetch session. The client's
// bounds and retries for a lost connection apply.
package fetch

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"net"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// waitMs is how long a broker may hold a fetch that finds nothing.
const waitMs = 100

// Topic is what a broker's metadata says of one topic.
type Topic struct {
	ID         record.TopicID
	Name       string
	Partitions []*Partition // by number
}

// Partition reads one partition from its leader, whoever that is. It has one user at a
// time.
type Partition struct {
	// ReturnStorageErrors returns kerr.KafkaStorageError at once. Otherwise a request waits for
	// another leader, whose disk may work.
	ReturnStorageErrors bool

	client *kgo.Client
	topic  string
	id     record.TopicID
	number int32
	leader int32
}

// Open looks up a topic's partitions and their leaders.
func Open(ctx context.Context, client *kgo.Client, topic string) (*Topic, error) {
	req := kmsg.NewPtrMetadataRequest()
	t := kmsg.NewMetadataRequestTopic()
	t.Topic = &topic
	req.Topics = append(req.Topics, t)
	resp, err := req.RequestWith(ctx, client)
	if err != nil {
		return nil, fmt.Errorf("ask for topic %s: %w", topic, err)
	}
	if len(resp.Topics) != 1 {
		return nil, fmt.Errorf("ask for topic %s: %d topics in the answer", topic, len(resp.Topics))
	}
	found := resp.Topics[0]
	if err := kerr.ErrorForCode(found.ErrorCode); err != nil {
		return nil, fmt.Errorf("ask for topic %s: %w", topic, err)
	}
	out := &Topic{ID: found.TopicID, Name: topic, Partitions: make([]*Partition, len(found.Partitions))}
	for _, p := range found.Partitions {
		if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
			return nil, fmt.Errorf("ask for topic %s partition %d: %w", topic, p.Partition, err)
		}
		if p.Partition < 0 || int(p.Partition) >= len(out.Partitions) {
			return nil, fmt.Errorf("ask for topic %s: partition %d of %d", topic, p.Partition, len(out.Partitions))
		}
		out.Partitions[p.Partition] = &Partition{client: client, topic: topic, id: found.TopicID, number: p.Partition, leader: p.Leader}
	}
	return out, nil
}

// ID names the partition.
func (p *Partition) ID() record.PartitionID {
	return record.PartitionID{Topic: p.id, Partition: p.number}
}

// Offsets returns log start, last stable offset and high watermark; the log
// end a client can see is the high watermark.
func (p *Partition) Offsets(ctx context.Context) (logio.Offsets, error) {
	var o logio.Offsets
	var err error
	if o.LogStart, err = p.find(ctx, logio.TimeEarliest, logio.ReadUncommitted); err != nil {
		return o, err
	}
	if o.LocalLogStart, err = p.find(ctx, logio.TimeEarliestLocal, logio.ReadUncommitted); err != nil {
		return o, err
	}
	if o.LastStable, err = p.find(ctx, logio.TimeLatest, logio.ReadCommitted); err != nil {
		return o, err
	}
	o.HighWatermark, err = p.find(ctx, logio.TimeLatest, logio.ReadUncommitted)
	o.LogEnd = o.HighWatermark
	return o, err
}

func (p *Partition) find(ctx context.Context, ts int64, iso logio.Isolation) (record.Offset, error) {
	req := kmsg.NewPtrListOffsetsRequest()
	req.ReplicaID = -1
	req.IsolationLevel = int8(iso)
	t := kmsg.NewListOffsetsRequestTopic()
	t.Topic = p.topic
	q := kmsg.NewListOffsetsRequestTopicPartition()
	q.Partition, q.Timestamp = p.number, ts
	t.Partitions = append(t.Partitions, q)
	req.Topics = append(req.Topics, t)
	var found record.Offset
	err := p.atLeader(ctx, func(leader *kgo.Broker) error {
		resp, err := leader.RetriableRequest(ctx, req)
		if err != nil {
			return err
		}
		topics := resp.(*kmsg.ListOffsetsResponse).Topics
		if len(topics) != 1 || len(topics[0].Partitions) != 1 {
			return io.ErrUnexpectedEOF
		}
		found = record.Offset(topics[0].Partitions[0].Offset)
		return kerr.ErrorForCode(topics[0].Partitions[0].ErrorCode)
	})
	if err != nil {
		return 0, p.wrap("list offsets", err)
	}
	return found, nil
}

const (
	// leaderMax is how long a partition may be without a leader that answers.
	leaderMax   = 30 * time.Second
	leaderPause = 100 * time.Millisecond
)

// atLeader asks the partition's leader, and the next one when it leads no more.
func (p *Partition) atLeader(ctx context.Context, ask func(leader *kgo.Broker) error) error {
	for end := time.Now().Add(leaderMax); ; {
		err := ask(p.client.Broker(int(p.leader)))
		if err == nil || !gone(err) || time.Now().After(end) || p.ReturnStorageErrors && errors.Is(err, kerr.KafkaStorageError) {
			return err
		}
		if loop.Sleep(ctx, leaderPause) != nil {
			return err
		}
		// While the partition has no leader, Open fails, and the retry goes to the last known leader.
		if t, unknown := Open(ctx, p.client, p.topic); unknown == nil && t.ID == p.id && int(p.number) < len(t.Partitions) {
			p.leader = t.Partitions[p.number].leader
		}
	}
}

// gone says whether another broker may lead by now.
func gone(err error) bool {
	for _, e := range []error{kerr.NotLeaderForPartition, kerr.LeaderNotAvailable, kerr.OffsetNotAvailable, kerr.KafkaStorageError} {
		if errors.Is(err, e) {
			return true
		}
	}
	return errors.As(err, new(*net.OpError))
}

// Read fetches whole batches from the one that holds r.Offset on; none at the
// end of what the isolation shows. CurrentEpoch is not sent.
func (p *Partition) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	req := kmsg.NewPtrFetchRequest()
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes = waitMs, 1, int32(r.BytesMax)
	req.IsolationLevel = int8(r.Isolation)
	req.UnknownTags.Set(logio.StoredBatchesTag, nil)
	t := kmsg.NewFetchRequestTopic()
	t.Topic, t.TopicID = p.topic, p.id
	q := kmsg.NewFetchRequestTopicPartition()
	q.Partition, q.FetchOffset, q.PartitionMaxBytes = p.number, int64(r.Offset), int32(r.BytesMax)
	t.Partitions = append(t.Partitions, q)
	req.Topics = append(req.Topics, t)
	var found *kmsg.FetchResponseTopicPartition
	err := p.atLeader(ctx, func(leader *kgo.Broker) (err error) {
		// A broker answers without records while it still reads them from the bucket.
		for end := time.Now().Add(coldMax); time.Now().Before(end); {
			if found, err = fetchOnce(ctx, leader, req); err != nil || found == nil || len(found.RecordBatches) > 0 {
				return err
			}
			if q.FetchOffset >= found.HighWatermark || r.Isolation == logio.ReadCommitted && q.FetchOffset >= found.LastStableOffset {
				return nil
			}
		}
		return fmt.Errorf("the broker has returned no records at offset %d for %s", r.Offset, coldMax)
	})
	if errors.Is(err, kerr.OffsetOutOfRange) {
		err = fmt.Errorf("%w: %w", logio.ErrOffsetOutOfRange, err)
	}
	if err != nil {
		return logio.ReadResult{}, p.wrap("fetch", err)
	}
	if found == nil {
		return logio.ReadResult{}, nil
	}
	return p.result(found)
}

// coldMax is how long a broker may take to read from its bucket. It reports a failure earlier.
const coldMax = 2 * time.Minute

// fetchOnce returns the answer for the request's only partition, nil if there is none.
func fetchOnce(ctx context.Context, leader *kgo.Broker, req *kmsg.FetchRequest) (*kmsg.FetchResponseTopicPartition, error) {
	resp, err := leader.RetriableRequest(ctx, req)
	if err != nil {
		return nil, err
	}
	answer := resp.(*kmsg.FetchResponse)
	switch {
	case answer.ErrorCode != 0:
		return nil, kerr.ErrorForCode(answer.ErrorCode)
	case len(answer.Topics) == 0:
		return nil, nil
	case len(answer.Topics) != 1 || len(answer.Topics[0].Partitions) != 1:
		return nil, io.ErrUnexpectedEOF
	}
	found := &answer.Topics[0].Partitions[0]
	return found, kerr.ErrorForCode(found.ErrorCode)
}

func (p *Partition) result(found *kmsg.FetchResponseTopicPartition) (logio.ReadResult, error) {
	var out logio.ReadResult
	out.Offsets = logio.Offsets{
		LogStart:      record.Offset(found.LogStartOffset),
		LastStable:    record.Offset(found.LastStableOffset),
		HighWatermark: record.Offset(found.HighWatermark),
		LogEnd:        record.Offset(found.HighWatermark),
	}
	for rest := found.RecordBatches; len(rest) > 0; {
		b, after, err := record.Next(rest)
		if errors.Is(err, record.ErrShort) {
			break // Kafka may cut the last batch at the bound
		}
		if err != nil {
			return out, p.wrap("fetch", err)
		}
		if err := b.Check(); err != nil {
			return out, p.wrap("fetch", err)
		}
		out.Batches = append(out.Batches, b)
		rest = after
	}
	for _, a := range found.AbortedTransactions {
		first := record.Offset(a.FirstOffset)
		out.Aborted = append(out.Aborted, logio.AbortedTxn{ProducerID: a.ProducerID, FirstOffset: first, LastOffset: marker(out.Batches, a.ProducerID, first)})
	}
	return out, nil
}

// marker finds the end of an aborted transaction, which the API does not name: the
// producer's next marker. Where none was fetched, the transaction goes on behind all
// that was.
func marker(batches [][]byte, producer int64, first record.Offset) record.Offset {
	for _, p := range batches {
		if b := record.Batch(p); b.Control() && b.ProducerID() == producer && b.BaseOffset() > first {
			return b.BaseOffset()
		}
	}
	return math.MaxInt64
}

func (p *Partition) wrap(what string, err error) error {
	return fmt.Errorf("%s of %s partition %d: %w", what, p.topic, p.number, err)
}
