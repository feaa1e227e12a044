package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/bench/generator"
	"tidewater/internal/loop"
)

const recordBytes = generator.RecordBytes

// load describes what one producer sends: uncompressed 1 KiB records without a key, round-robin to
// all partitions. The producer is idempotent and uses acks=all (franz-go's defaults).
type load struct {
	topic      string
	batchBytes int32
	// The load ends after limit or after bytesMax, whichever comes first.
	limit    time.Duration
	bytesMax int64
}

// loadResult is the result of a load.
type loadResult struct {
	acked, failed int64
	// took is the time from the first record to the last ack.
	took      time.Duration
	perSecond []float64 // MB acked in each second
}

func (l loadResult) mb() float64 { return float64(l.acked) * recordBytes / 1e6 }

// flushMax limits the wait for the last acks of a load. Without it, the client would retry forever
// if the broker died.
const flushMax = time.Minute

func (w *testbed) produce(ctx context.Context, l load) (loadResult, error) {
	ctx, cancel := context.WithTimeout(ctx, l.limit+flushMax)
	defer cancel()
	k, err := w.client(kgo.DefaultProduceTopic(l.topic), kgo.ProducerBatchMaxBytes(l.batchBytes),
		kgo.ProducerBatchCompression(kgo.NoCompression()), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	if err != nil {
		return loadResult{}, err
	}
	defer k.Close()
	var acked, failed atomic.Int64
	var first atomic.Pointer[error]
	done := func(_ *kgo.Record, err error) {
		if err == nil {
			acked.Add(1)
			return
		}
		failed.Add(1)
		first.CompareAndSwap(nil, &err)
	}
	var out loadResult
	stop := everySecond(func() { out.perSecond = append(out.perSecond, float64(acked.Load())*recordBytes/1e6) })
	values, at := generator.Payload(), time.Now()
	for n := int64(0); n*recordBytes < l.bytesMax && time.Since(at) < l.limit && ctx.Err() == nil; n++ {
		from := n * recordBytes % int64(len(values))
		k.Produce(ctx, &kgo.Record{Value: values[from : from+recordBytes]}, done)
	}
	err = k.Flush(ctx)
	out.took = time.Since(at)
	stop()
	out.acked, out.failed = acked.Load(), failed.Load()
	for i := len(out.perSecond) - 1; i > 0; i-- {
		out.perSecond[i] -= out.perSecond[i-1]
	}
	if e := first.Load(); e != nil && err == nil {
		err = fmt.Errorf("%d records were refused, the first: %w", out.failed, *e)
	}
	return out, err
}

// everySecond calls f once per second until stop is called. stop waits for a running call of f.
func everySecond(f func()) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error)
	go func() { done <- loop.Every(ctx, time.Second, f) }()
	return func() { cancel(); <-done }
}
