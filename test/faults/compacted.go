package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/loop"
)

const (
	registerTopic      = "register"
	registerPartitions = 3
	registerProducers  = 2
	// registerKeys is the number of Kafka keys. Lower keys are written more often.
	registerKeys = 200
	// registerRate is in records per second and producer. At this rate a segment fills within half a
	// minute, unless segment.ms rolls it first.
	registerRate = 50
	// topicScanPause is the time between two passes over the topic.
	topicScanPause = 3 * time.Second
)

// compactSoon is a topic configuration that compacts as early as possible and removes tombstones
// after a few seconds.
var compactSoon = map[string]string{
	"cleanup.policy": "compact", "min.cleanable.dirty.ratio": "0.01", "delete.retention.ms": "5000", "segment.bytes": fmt.Sprint(1 << 20), "segment.ms": "5000",
}

// compacted is the workload that writes and deletes keys of a compacted topic, and
// reads it from its start again and again.
type compacted struct {
	*clients
	register *register
	// table is set if the topic is tiered and has a table with one row per key, in that format version.
	table   *cluster
	version string
}

func newCompacted(all *clients, topic string, table *cluster, version string) *compacted {
	return &compacted{all, newRegister(all.tally, topic, registerPartitions, registerKeys+registerPartitions), table, version}
}

func (w *compacted) create(ctx context.Context, replicas int16) error {
	props := compactSoon
	if w.table != nil {
		props = maps.Clone(tiered)
		maps.Copy(props, compactSoon)
		props["tidewater.iceberg.upsert"], props["tidewater.iceberg.format.version"] = "key", w.version
	}
	return w.topic(ctx, w.register.topic, registerPartitions, replicas, props)
}

func (w *compacted) start(s *stages) {
	for p := range registerProducers {
		s.send.Go(func() error { return w.write(s, p) })
	}
	s.read.Go(func() error {
		for s.reading.Err() == nil {
			if _, err := w.read(s.reading); err != nil && s.reading.Err() == nil {
				w.told(err)
			}
			_ = loop.Sleep(s.reading, w.pace.rereads*topicScanPause)
		}
		return nil
	})
}

// write runs one producer. No two producers write the same Kafka key.
func (w *compacted) write(s *stages, producer int) error {
	random := rand.New(rand.NewPCG(w.seed, uint64(200+producer)))
	return w.sender(s, w.register.ledger, producer, registerRate, func() (*kgo.Record, key) {
		of := int(registerKeys*random.Float64()*random.Float64())/registerProducers*registerProducers + producer
		k := w.register.next(of, w.register.home(of))
		return w.record(k, random), k
	}, func(k key, _ time.Duration) { w.register.know(k) })
}

// record builds the Kafka record for k: a value or a tombstone. A tombstone has no value, so it
// carries k in a header.
func (w *compacted) record(k key, random *rand.Rand) *kgo.Record {
	r := &kgo.Record{Partition: int32(w.register.home(k.producer())), Key: fmt.Append(nil, "key ", k.producer())}
	if k.deletes() {
		r.Headers = []kgo.RecordHeader{{Key: "name", Value: stamp(k, nil)}}
	} else {
		r.Value = value(k, random)
	}
	return r
}

// nameOf returns the key that identifies a record, or 0 if the record's Kafka key, value and header
// are inconsistent.
func nameOf(r *kgo.Record) key {
	k := keyOf(r.Value)
	if r.Value == nil && len(r.Headers) == 1 {
		k = keyOf(r.Headers[0].Value)
	}
	if string(r.Key) != fmt.Sprint("key ", k.producer()) || k.deletes() != (r.Value == nil) {
		return 0
	}
	return k
}

// read makes one pass over the whole topic. It first writes a record to each partition, and reads
// until it reaches those records.
func (w *compacted) read(ctx context.Context) (*topicScan, error) {
	p := w.register.pass()
	ends, err := w.mark(ctx)
	if err != nil {
		return nil, err
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	left := len(ends)
	err = w.follow(ctx, "pass", w.register.topic, registerPartitions, func(r *kgo.Record) {
		end := ends[r.Partition]
		if p.last[r.Partition] < end && r.Offset >= end {
			left--
		}
		p.poll(int(r.Partition), r.Offset, nameOf(r))
		if left == 0 {
			stop()
		}
	})
	if err == nil && left > 0 {
		err = fmt.Errorf("read up to %v of %v: %w", p.last, ends, ctx.Err())
	}
	if err != nil {
		return nil, err
	}
	p.end()
	return p, nil
}

// mark writes a value to a reserved Kafka key in each partition, and returns the offsets.
func (w *compacted) mark(ctx context.Context) ([]int64, error) {
	c, err := w.client(kgo.DefaultProduceTopic(w.register.topic), kgo.ProducerLinger(0), kgo.ProduceRequestTimeout(3*time.Second))
	if err != nil {
		return nil, err
	}
	defer c.Close()
	random, ends := rand.New(rand.NewPCG(w.seed, 0)), make([]int64, registerPartitions)
	for i := range registerPartitions {
		of := registerKeys + i
		home := w.register.home(of)
		k := w.register.next(of, home)
		if k.deletes() {
			k = w.register.next(of, home) // compaction may remove a tombstone before the pass reads it
		}
		r, err := c.ProduceSync(ctx, w.record(k, random)).First()
		if err != nil {
			return nil, err
		}
		w.register.ack(home, r.Offset, k)
		w.register.know(k)
		ends[home] = r.Offset
	}
	return ends, nil
}

// finish reads the topic twice, because a deleted value is an anomaly only if two passes in a row
// return it (see pass.end).
func (w *compacted) finish(ctx context.Context) string {
	_, err := w.read(ctx)
	p, again := w.read(ctx)
	if err := errors.Join(err, again); err != nil {
		w.register.add(stuck, "the log cannot be read from its start: %v", err)
		return "The compacted topic cannot be read."
	}
	said := fmt.Sprintf("Of %d records written to %d keys of a compacted topic %d are left.", w.register.written(), len(p.got), p.count)
	if w.table != nil {
		said += " " + w.verify(ctx, w.table, w.register.topic)
	}
	return said
}
