package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// valueMax bounds a value's random padding.
	valueMax = 2 << 10
	// bufferedMax limits the unacked records of a producer. At the limit the producer sends no new
	// records, like an application that sheds load.
	bufferedMax = 2000
	// sendPauseMax is the longest pause between two records of a producer, at any pace.
	sendPauseMax = 5 * time.Second
)

// value returns a record value: a CRC-32, the key k and random padding. The checksum reveals
// altered or truncated values.
func value(k key, random *rand.Rand) []byte {
	padding := make([]byte, random.IntN(valueMax))
	for i := range padding {
		padding[i] = byte(random.Uint32())
	}
	return stamp(k, padding)
}

func stamp(k key, padding []byte) []byte {
	v := append(make([]byte, 12, 12+len(padding)), padding...)
	binary.LittleEndian.PutUint64(v[4:], uint64(k))
	binary.LittleEndian.PutUint32(v, crc32.ChecksumIEEE(v[4:]))
	return v
}

// keyOf returns the key stored in a value, or 0 if the value is corrupt.
func keyOf(v []byte) key {
	if len(v) < 12 || crc32.ChecksumIEEE(v[4:]) != binary.LittleEndian.Uint32(v) {
		return 0
	}
	return key(binary.LittleEndian.Uint64(v[4:]))
}

// clients is the state that the clients of all workloads share.
type clients struct {
	*tally
	seeds []string
	seed  uint64
	pace  pace
	extra []kgo.Opt // of every client, such as its login
	// adjust, if set, changes the properties of each new topic.
	adjust func(props map[string]*string)

	mu     sync.Mutex
	errors map[string]int // counts of client errors, by message
}

// pace has the factors by which the workloads stretch their pauses.
type pace struct {
	work    time.Duration // between records, transactions and loads
	rereads time.Duration // between two reads of a whole log
}

func newClients(t *tally, seeds []string, seed uint64, extra ...kgo.Opt) *clients {
	return &clients{tally: t, seeds: seeds, seed: seed, pace: pace{1, 1}, extra: extra, errors: map[string]int{}}
}

func (c *clients) client(opts ...kgo.Opt) (*kgo.Client, error) {
	return kgo.NewClient(c.options(opts...)...)
}

func (c *clients) options(opts ...kgo.Opt) []kgo.Opt {
	return slices.Concat([]kgo.Opt{
		kgo.SeedBrokers(c.seeds...), kgo.DialTimeout(2 * time.Second), kgo.RequestTimeoutOverhead(3 * time.Second),
		kgo.MetadataMinAge(100 * time.Millisecond), kgo.MetadataMaxAge(5 * time.Second),
		kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerBatchCompression(kgo.NoCompression()),
	}, c.extra, opts)
}

// told counts an error that a client received.
func (c *clients) told(err error) {
	var text string
	if code := (*kerr.Error)(nil); errors.As(err, &code) {
		text = code.Message
	} else {
		text = "connection or client"
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.errors[text]++
}

// tiered is the configuration of a topic whose records are in memory, on disk, in the bucket and in
// a table.
var tiered = map[string]string{
	"retention.ms": "-1", "remote.storage.enable": "true", "local.retention.ms": "30000", "local.retention.bytes": fmt.Sprint(4 << 20),
	"segment.bytes": fmt.Sprint(1 << 20), "segment.ms": "10000", "tidewater.iceberg.mode": "key_value",
	"tidewater.iceberg.target.lag.ms": "5000", // faults must meet many commits
}

// topic creates a topic, which is tiered only if props say so.
func (c *clients) topic(ctx context.Context, topic string, partitions int, replicas int16, props map[string]string) error {
	k, err := c.client()
	if err != nil {
		return err
	}
	defer k.Close()
	given := map[string]*string{"remote.storage.enable": new("false")}
	for name, v := range props {
		given[name] = &v
	}
	if c.adjust != nil {
		c.adjust(given)
	}
	r, err := kadm.NewClient(k).CreateTopic(ctx, int32(partitions), replicas, given, topic)
	// On a busy machine, the client repeats a request that has succeeded.
	if err := errors.Join(err, r.Err); err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return fmt.Errorf("create topic %s: %w", topic, err)
	}
	return nil
}

// sender produces the records that next returns, rate per second, until the sending stage ends.
// Then it waits for the outstanding acks. For each ack it calls acked with the record's key and the
// time since the partition's previous ack.
func (c *clients) sender(s *stages, l *ledger, producer, rate int, next func() (*kgo.Record, key), acked func(k key, gap time.Duration)) error {
	k, err := c.client(kgo.DefaultProduceTopic(l.topic), kgo.MaxBufferedRecords(bufferedMax), kgo.ProducerLinger(5*time.Millisecond),
		kgo.ProduceRequestTimeout(3*time.Second), kgo.StopProducerOnDataLossDetected())
	if err != nil {
		return err
	}
	defer k.Close()
	tick := time.NewTicker(min(sendPauseMax, c.pace.work*time.Second/time.Duration(rate)))
	defer tick.Stop()
	for s.sending.Err() == nil {
		select {
		case <-s.sending.Done():
			continue
		case <-tick.C:
		}
		if k.BufferedProduceRecords() >= bufferedMax {
			continue
		}
		r, name := next()
		k.Produce(s.drain, r, func(r *kgo.Record, err error) {
			if err == nil {
				acked(name, l.ack(int(r.Partition), r.Offset, name))
				return
			}
			c.told(err)
			if errors.Is(err, kerr.OutOfOrderSequenceNumber) || errors.Is(err, kerr.UnknownProducerID) || errors.Is(err, kerr.InvalidProducerEpoch) {
				l.add(fatal, "producer %d, partition %d, record %s: %v", producer, r.Partition, name, err)
			}
		})
	}
	if err := k.Flush(s.drain); err != nil && s.run.Err() == nil {
		l.add(stuck, "producer %d has records without an answer after the last fault was healed", producer)
	}
	return nil
}

// follow reads every partition of a topic from its start until ctx ends, like a
// consumer without a group.
func (c *clients) follow(ctx context.Context, name, topic string, partitions int, each func(*kgo.Record), opts ...kgo.Opt) error {
	from := map[int32]kgo.Offset{}
	for p := range partitions {
		from[int32(p)] = kgo.NewOffset().At(0)
	}
	k, err := c.client(append(opts, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: from}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.FetchMaxWait(500*time.Millisecond))...)
	if err != nil {
		return err
	}
	defer k.Close()
	for ctx.Err() == nil {
		fetches := k.PollFetches(ctx)
		fetches.EachError(func(_ string, p int32, err error) { c.pollError(ctx, name, topic, p, err) })
		fetches.EachRecord(each)
	}
	return nil
}

// pollError counts an error from a poll. OFFSET_OUT_OF_RANGE is an anomaly, because retention
// deletes nothing during a run and every position comes from an earlier poll.
func (c *clients) pollError(ctx context.Context, name, topic string, p int32, err error) {
	if ctx.Err() != nil {
		return
	}
	c.told(err)
	if errors.Is(err, kerr.OffsetOutOfRange) {
		c.report(nonMonotonic, "%s: %s: partition %d: %v", topic, name, p, err)
	}
}

// again calls do repeatedly until ctx ends or do fails. Each call gets a context that ends after
// the duration every.
func again(ctx context.Context, every time.Duration, do func(ctx context.Context) error) error {
	for ctx.Err() == nil {
		turn, stop := context.WithTimeout(ctx, every)
		err := do(turn)
		stop()
		if err != nil {
			return err
		}
	}
	return nil
}

// verify runs `tidewater verify` to compare a topic's table with its log. It returns a sentence for
// the report.
func (c *clients) verify(ctx context.Context, on *cluster, topic string) string {
	said, err := on.command(ctx, "verify", topic)
	if err != nil {
		c.report(tableDiffers, "%v", err)
		return "Log and table: " + said
	}
	return "Log and table agree: " + said
}

// leader returns the id of the broker that leads partition 0 of a topic.
func (c *clients) leader(ctx context.Context, topic string) (int, error) {
	k, err := c.client()
	if err != nil {
		return 0, err
	}
	defer k.Close()
	ctx, stop := context.WithTimeout(ctx, 10*time.Second)
	defer stop()
	topics, err := kadm.NewClient(k).ListTopics(ctx, topic)
	if err != nil {
		return 0, err
	}
	p, ok := topics[topic].Partitions[0]
	if !ok || p.Leader < 1 {
		return 1, nil // there is no leader, so any broker will do
	}
	return int(p.Leader), nil
}
