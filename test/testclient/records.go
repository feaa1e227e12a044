package testclient

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/fetch"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/internal/testwait"
)

// Value returns the value that Fill produces at an offset.
func Value(partition int32, i int) string {
	return fmt.Sprintf("value %d of partition %d", i, partition)
}

// Fill produces the records [from, to) of a partition, and checks their offsets.
func (k Kafka) Fill(topic string, partition int32, from, to int) {
	k.T.Helper()
	ctx, stop := context.WithTimeout(k.T.Context(), testwait.Max)
	defer stop()
	var records []*kgo.Record
	for i := from; i < to; i++ {
		records = append(records, &kgo.Record{Topic: topic, Partition: partition, Key: fmt.Appendf(nil, "key %d", i), Value: []byte(Value(partition, i))})
	}
	for i, r := range k.Client.ProduceSync(ctx, records...) {
		if r.Err != nil {
			k.T.Fatalf("produce record %d to %s-%d: %v", from+i, topic, partition, r.Err)
		}
		if r.Record.Offset != int64(from+i) {
			k.T.Fatalf("record %d of %s-%d is at offset %d", from+i, topic, partition, r.Record.Offset)
		}
	}
}

// Read returns the values of a partition from an offset up to its high
// watermark, by raw fetches that tell every error.
func (k Kafka) Read(topic string, partition int32, from record.Offset) ([]string, error) {
	return ReadLog(k.T.Context(), k.Client, topic, partition, from)
}

// ReadLog is Kafka.Read for any client.
func ReadLog(ctx context.Context, client *kgo.Client, topic string, partition int32, from record.Offset) ([]string, error) {
	ctx, stop := context.WithTimeout(ctx, testwait.Max)
	defer stop()
	log, err := fetch.Open(ctx, client, topic)
	if err != nil {
		return nil, err
	}
	p := log.Partitions[partition]
	o, err := p.Offsets(ctx)
	if err != nil {
		return nil, err
	}
	var values []string
	for at := from; at < o.HighWatermark; {
		res, err := p.Read(ctx, logio.ReadRequest{Offset: at, BytesMax: 1 << 20, MinOne: true})
		if err != nil {
			return values, err
		}
		if len(res.Batches) == 0 {
			return values, fmt.Errorf("%s-%d: nothing at offset %d, the high watermark is %d", topic, partition, at, o.HighWatermark)
		}
		for _, raw := range res.Batches {
			b := record.Batch(raw)
			if err := b.Check(); err != nil {
				return values, err
			}
			if b.BaseOffset() > at {
				return values, fmt.Errorf("%s-%d: batch at %d, want %d", topic, partition, b.BaseOffset(), at)
			}
			var r record.Reader
			if err := r.Reset(b, 0); err != nil {
				return values, err
			}
			for r.Next() {
				if r.Record().Offset >= at {
					values = append(values, string(r.Record().Value))
				}
			}
			if r.Err() != nil {
				return values, r.Err()
			}
			at = b.NextOffset()
		}
	}
	return values, nil
}

// Holds returns an error unless a partition has exactly the records [0, count) of Fill.
func (k Kafka) Holds(topic string, partition int32, count int) error {
	values, err := k.Read(topic, partition, 0)
	if err != nil {
		return err
	}
	if len(values) != count {
		return fmt.Errorf("%s-%d has %d records, want %d", topic, partition, len(values), count)
	}
	for i, v := range values {
		if v != Value(partition, i) {
			return fmt.Errorf("%s-%d has %q at offset %d", topic, partition, v, i)
		}
	}
	return nil
}

// MustHold is Holds, as a client sees it, which tries again what is retriable:
// right after a start a leader does not know its high watermark yet.
func (k Kafka) MustHold(topic string, partition int32, count int) {
	k.T.Helper()
	Until(k.T, "read the log", func() error {
		err := k.Holds(topic, partition, count)
		if err != nil && !kerr.IsRetriable(err) {
			k.T.Fatal(err)
		}
		return err
	})
}

// BatchOf returns a batch with one record for each value.
func BatchOf(t *testing.T, p *record.Producer, values ...[]byte) record.Batch {
	t.Helper()
	b := record.Builder{Producer: p}
	for _, value := range values {
		b.Add(time.Now().UnixMilli(), nil, value)
	}
	out, err := b.Build(0)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// SendBatch sends one batch to a broker as it is, and returns the answer without retries.
func (k Kafka) SendBatch(node int32, topic string, id [16]byte, partition int32, batch []byte) (found kmsg.ProduceResponseTopicPartition, err error) {
	req := kmsg.NewPtrProduceRequest()
	req.Acks, req.TimeoutMillis = -1, 5000
	rt := kmsg.NewProduceRequestTopic()
	rt.Topic, rt.TopicID = topic, id
	rp := kmsg.NewProduceRequestTopicPartition()
	rp.Partition, rp.Records = partition, batch
	rt.Partitions = append(rt.Partitions, rp)
	req.Topics = append(req.Topics, rt)
	ctx, stop := context.WithTimeout(k.T.Context(), testwait.Max)
	defer stop()
	resp, err := k.Client.Broker(int(node)).Request(ctx, req)
	if err != nil {
		return found, err
	}
	topics := resp.(*kmsg.ProduceResponse).Topics
	if len(topics) != 1 || len(topics[0].Partitions) != 1 {
		return found, io.ErrUnexpectedEOF
	}
	return topics[0].Partitions[0], nil
}

// WantCode fails unless the code is the given error's.
func WantCode(t *testing.T, what string, got int16, want *kerr.Error) {
	t.Helper()
	if got != want.Code {
		t.Errorf("%s is answered with %v, want %v", what, kerr.ErrorForCode(got), want)
	}
}

// Transact produces a value to each of the partitions of a topic in one
// transaction.
func Transact(ctx context.Context, c *kgo.Client, topic string, partitions int32, value string, end kgo.TransactionEndTry) error {
	if err := c.BeginTransaction(); err != nil {
		return err
	}
	var records []*kgo.Record
	for p := range partitions {
		records = append(records, &kgo.Record{Topic: topic, Partition: p, Value: []byte(value)})
	}
	if err := c.ProduceSync(ctx, records...).FirstErr(); err != nil {
		return errors.Join(err, c.EndTransaction(ctx, kgo.TryAbort))
	}
	return c.EndTransaction(ctx, end)
}

// Begin returns a client whose open transaction has one record.
func Begin(t *testing.T, addr, id, topic, value string, opts ...kgo.Opt) *kgo.Client {
	t.Helper()
	k, _ := Open(t, addr, append(opts, kgo.TransactionalID(id), kgo.TransactionTimeout(10*time.Minute))...)
	if err := errors.Join(k.BeginTransaction(), k.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr()); err != nil {
		t.Fatal(err)
	}
	return k
}
