package client

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/loopback"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/proxy/internal/fault"
)

const (
	// batchBytes is the size of a batch, unless one record is larger. It is below the default of
	// max.message.bytes.
	batchBytes = 1_000_000
	// recordOverhead and headerOverhead are at least what a batch needs for lengths and numbers.
	recordOverhead, headerOverhead = 36, 10
	// rebuildsMax limits how often the records for one partition are sent again because some of them
	// were refused, or because their batch was too large.
	rebuildsMax = 16
	// reasonsBytesMax limits the reasons for single records that one call keeps. A policy can refuse a
	// record of a few bytes with a long text, and a small request has no reservation.
	reasonsBytesMax = 32 << 10
	// commitTimeout is how long a leader waits for the commit.
	commitTimeout = 15 * time.Second
)

// AnyPartition lets Produce choose the partition of a record.
const AnyPartition = -1

// Record is a record to write, and then its result.
type Record struct {
	Key, Value []byte
	Headers    []record.Header
	// Partition may be AnyPartition. Timestamp is in milliseconds. Produce sets both to what the
	// broker has stored.
	Partition int32
	Timestamp int64

	Offset int64
	// Err says why the record was not acked. Produce skips a record that has one.
	Err error
}

// Bytes returns an upper bound of the record's size in a batch.
func (r *Record) Bytes() int {
	n := recordOverhead + len(r.Key) + len(r.Value)
	for _, h := range r.Headers {
		n += headerOverhead + len(h.Key) + len(h.Value)
	}
	return n
}

// queue has the records for one partition that have no result yet, in order.
type queue struct {
	PartitionPosition
	records    []*Record
	batchBytes int
	sent       int   // how many records the batch in flight has
	rebuilds   int   // see rebuildsMax
	failure    error // of the last attempt, if another one may succeed

	reasonsBytes *atomic.Int64 // of all queues of the call
}

// Produce writes records with acks=all, and sets the result of each. The records of a partition
// keep their order. It tries again while ctx lasts, so a change of leader can store a record twice.
func (c *Client) Produce(ctx context.Context, t *Topic, records []Record) {
	queues := c.partition(t, records)
	for len(queues) > 0 {
		eachLeader(queues, (*queue).leader, func(node int32, own []*queue, _ int) { c.produce(ctx, node, t, own) })
		queues = slices.DeleteFunc(queues, func(q *queue) bool { return len(q.records) == 0 })
		failed := slices.IndexFunc(queues, func(q *queue) bool { return q.failure != nil })
		if failed < 0 {
			continue
		}
		err := queues[failed].failure
		if loop.Sleep(ctx, retryPause) == nil {
			err = c.Refresh(ctx, t)
		}
		if err != nil {
			for _, q := range queues {
				q.fail(len(q.records), err)
			}
			return
		}
	}
}

// murmur2 only gets records with a key. For those it has no state, so all requests can share it.
var murmur2 = kgo.StickyKeyPartitioner(nil).ForTopic("")

// partition sorts records into queues. A key goes where Java's client sends it. The records without
// a key share one partition, so that they make one batch.
func (c *Client) partition(t *Topic, records []Record) (queues []*queue) {
	n := len(t.Leaders)
	keyless := int(c.brokers.keyless.Add(1) % uint32(n))
	for tries := 0; tries < n && t.Leaders[keyless] < 0; tries++ {
		keyless = (keyless + 1) % n
	}
	keyed := new(kgo.Record)
	index, reasonsBytes := map[int32]*queue{}, new(atomic.Int64)
	for i := range records {
		r := &records[i]
		switch {
		case r.Err != nil:
		case r.Partition != AnyPartition:
			r.Err = t.Check(r.Partition)
		case r.Key == nil:
			r.Partition = int32(keyless)
		default:
			keyed.Key = r.Key
			r.Partition = int32(murmur2.Partition(keyed, n))
		}
		if r.Err != nil {
			continue
		}
		q := index[r.Partition]
		if q == nil {
			q = &queue{PartitionPosition: PartitionPosition{Topic: t, Partition: r.Partition}, batchBytes: batchBytes, reasonsBytes: reasonsBytes}
			index[r.Partition], queues = q, append(queues, q)
		}
		q.records = append(q.records, r)
	}
	return queues
}

// produce sends the next batch of each queue to their leader.
func (c *Client) produce(ctx context.Context, node int32, t *Topic, queues []*queue) {
	batches := make([]kmsg.ProduceRequestTopicPartition, len(queues))
	for i, q := range queues {
		batches[i] = kmsg.ProduceRequestTopicPartition{Partition: q.Partition, Records: q.build()}
	}
	for i, got := range c.Loopback.Produce(ctx, node, t.TopicRef, loopback.ProduceOptions{Timeout: commitTimeout}, batches...) {
		queues[i].finish(got)
	}
}

// builders keep their buffers, which would otherwise grow again for each batch.
var builders = sync.Pool{New: func() any { return new(record.Builder) }}

// build returns the next batch.
func (q *queue) build() record.Batch {
	b := builders.Get().(*record.Builder)
	for _, r := range q.records {
		if b.Len() > 0 && record.HeaderBytes+b.Bytes()+r.Bytes() > q.batchBytes {
			break
		}
		b.Add(r.Timestamp, r.Key, r.Value, r.Headers...)
	}
	q.sent = b.Len()
	batch, _ := b.Build(0) // it has a record, and no compression
	if len(batch) <= batchBytes {
		builders.Put(b)
	}
	return batch
}

// finish applies the leader's answer to the batch in flight.
func (q *queue) finish(got loopback.ProduceResult) {
	batch := q.records[:q.sent]
	if q.failure = nil; got.Err == nil {
		for i, r := range batch {
			if r.Offset = got.BaseOffset + int64(i); got.LogAppendTime > 0 {
				r.Timestamp = got.LogAppendTime
			}
		}
		q.records = q.records[q.sent:]
		return
	}
	switch err := leaderError(got.Err); {
	case transient(err):
		q.failure = err
	case got.ProduceResponseTopicPartition == nil:
		// The request did not reach the leader, and those for the later batches would not either.
		q.fail(len(q.records), err)
	case q.rebuilds < rebuildsMax && loopback.BatchTooLarge(err) && len(batch) > 1:
		// The topic's max.message.bytes is below the default.
		size := 0
		for _, r := range batch {
			size += r.Bytes()
		}
		q.rebuilds, q.batchBytes = q.rebuilds+1, min(q.batchBytes, size)/2
	case q.rebuilds < rebuildsMax && len(got.ErrorRecords) > 0:
		// A policy refuses the whole batch, and names the records at fault. The others go again.
		q.refuseNamed(got)
		q.rebuilds, q.records = q.rebuilds+1, slices.DeleteFunc(q.records, func(r *Record) bool { return r.Err != nil })
	case len(got.ErrorRecords) > 0:
		q.fail(q.sent, loopback.CodeError(q.String(), got.ErrorCode, new(fmt.Sprintf("too many records of this request were refused: %v", err))))
	default:
		q.fail(q.sent, err)
	}
}

// refuseNamed sets the errors of those records of the batch in flight that the answer names.
func (q *queue) refuseNamed(got loopback.ProduceResult) {
	subject := q.String()
	omitted := loopback.CodeError(subject, got.ErrorCode, new("too many records were refused to give each reason; see the others"))
	for _, named := range got.ErrorRecords {
		i, reason := int(named.RelativeOffset), cmp.Or(named.ErrorMessage, got.ErrorMessage)
		switch {
		case i < 0 || i >= q.sent:
		case q.reasonsBytes.Add(int64(len(loopback.Text(reason)))) > reasonsBytesMax:
			q.records[i].Err = omitted
		default:
			q.records[i].Err = loopback.CodeError(subject, got.ErrorCode, reason)
		}
	}
}

// fail gives up the first n records.
func (q *queue) fail(n int, err error) {
	answer := fault.Of(err) // once for all records
	for _, r := range q.records[:n] {
		r.Err = answer
	}
	q.records = q.records[n:]
}
