package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/bench/generator"
	"tidewater/internal/loop"
)

const (
	// A shapeLoad sends JSON values of shapeValueBytes, shapeRun in a row to one partition.
	shapeValueBytes, shapeRun = 5000, 4
	shapeValues               = 5000
	shapeTick                 = 10 * time.Millisecond
)

// durations collects times from several goroutines.
type durations struct {
	mu      sync.Mutex
	seconds []float64
}

func (d *durations) add(took time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.seconds = append(d.seconds, took.Seconds())
}

// drain removes all times, and returns them in seconds, sorted.
func (d *durations) drain() []float64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	all := d.seconds
	d.seconds = nil
	slices.Sort(all)
	return all
}

// shapeLoad is an idempotent producer with the rate and the spread of a shape.
type shapeLoad struct {
	acked   atomic.Int64
	latency durations
	// stop ends the load, and returns its first error. Later calls return the same.
	stop func() error
}

// startLoad starts a producer that calls acked for each record.
func (c *shapeCell) startLoad(ctx context.Context, topic string, acked func(partition int32, offset int64)) (*shapeLoad, error) {
	k, err := c.client(kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.ProducerLinger(shapeTick), kgo.MetadataMinAge(time.Second))
	if err != nil {
		return nil, err
	}
	random, values := generator.Payload(), make([][]byte, shapeValues)
	for i := range values {
		const textBytes = (shapeValueBytes - len(`{"n":1000,"text":""}`)) / 2
		values[i] = fmt.Appendf(nil, `{"n":%d,"text":"%x"}`, 1000+i, random[i*textBytes%(len(random)-textBytes):][:textBytes])
	}
	ctx, cancel := context.WithCancelCause(ctx)
	l := &shapeLoad{}
	done := func(r *kgo.Record, err error) {
		if err != nil {
			cancel(fmt.Errorf("produce to %s: %w", topic, err))
			return
		}
		l.acked.Add(1)
		l.latency.add(time.Since(r.Timestamp))
		acked(r.Partition, r.Offset)
	}
	var sending sync.WaitGroup
	began, sent := time.Now(), 0
	sending.Go(func() {
		_ = loop.Every(ctx, shapeTick, func() {
			for due := int(time.Since(began).Seconds() * c.mbps * 1e6 / shapeValueBytes); sent < due && ctx.Err() == nil; sent++ {
				k.Produce(ctx, &kgo.Record{Partition: c.partitionOf(sent / shapeRun), Value: values[sent%len(values)]}, done)
			}
		})
	})
	l.stop = sync.OnceValue(func() error {
		failed := context.Cause(ctx)
		cancel(nil)
		k.Close()
		sending.Wait()
		return failed
	})
	return l, nil
}

// partitionOf returns the partition of the nth run of records.
func (s shape) partitionOf(n int) int32 {
	switch {
	case !s.hot:
		return int32(n % s.partitions)
	case n%10 == 0:
		return int32(n / 10 % s.partitions)
	}
	return 0
}

// consumeShape reads all partitions from their start with one consumer of default sizes, until ctx
// ends. It fails if an offset is skipped or repeated.
func (c *shapeCell) consumeShape(ctx context.Context, addr string, each func(*kgo.Record)) error {
	k, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.ConsumeTopics(shapeTopic), kgo.FetchMaxWait(500*time.Millisecond), kgo.MetadataMinAge(time.Second))
	if err != nil {
		return err
	}
	defer k.Close()
	for next := make([]int64, c.partitions); ctx.Err() == nil && err == nil; {
		k.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			if want := next[r.Partition]; r.Offset != want {
				err = cmp.Or(err, fmt.Errorf("partition %d returned offset %d instead of %d", r.Partition, r.Offset, want))
			}
			next[r.Partition] = r.Offset + 1
			each(r)
		})
	}
	return err
}
