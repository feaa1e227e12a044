package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/bench/generator"
	"tidewater/internal/devenv/launch"
	"tidewater/internal/loop"
)

const (
	linkRate   = 10e6 // bytes per second
	linkTick   = 5 * time.Millisecond
	linkWarmUp = 3 * time.Second
	cutovers   = 3
)

// mirror creates topics at the source and a link for them, and waits until it copies.
func (l *linkBench) mirror(ctx context.Context, t *linkTarget, prefix string, topics ...string) (err error) {
	for _, topic := range topics {
		err = errors.Join(err, launch.CreateTopic(ctx, l.old, topic, linkPartitions), l.old.ProduceSync(ctx, &kgo.Record{Topic: topic}).FirstErr())
	}
	if err = errors.Join(err, t.createLink(ctx, prefix)); err != nil {
		return err
	}
	for _, topic := range topics {
		err = errors.Join(err, t.awaitRecords(ctx, topic, 1))
	}
	return err
}

// steadyLoad writes to the source at linkRate until ctx ends. The timestamp of a record is the time
// at which it was due. done is called for one record at a time.
func (l *linkBench) steadyLoad(ctx context.Context, topic string, done func(*kgo.Record, error)) (wait func()) {
	ended := make(chan error)
	go func() {
		value, due := generator.Payload()[:recordBytes], time.Now()
		_ = loop.Every(ctx, linkTick, func() { // it ends only with ctx
			for now := time.Now(); due.Before(now); due = due.Add(time.Second * recordBytes / linkRate) {
				l.old.Produce(ctx, &kgo.Record{Topic: topic, Value: value, Timestamp: due}, done)
			}
		})
		flush, cancel := context.WithTimeout(context.WithoutCancel(ctx), flushMax)
		defer cancel()
		ended <- l.old.Flush(flush)
	}()
	return func() { <-ended }
}

// lag measures the time from when a record is due at the source until a consumer has it from the
// mirror. That includes the latency of the source, so the link's own lag is smaller.
func (l *linkBench) lag(ctx context.Context, t *linkTarget) error {
	if err := l.mirror(ctx, t, "lag", "lag"); err != nil {
		return err
	}
	consumer, err := t.client(kgo.ConsumeTopics("lag"))
	if err != nil {
		return err
	}
	defer consumer.Close()
	ctx, cancel := context.WithTimeout(ctx, t.b.runFor()+linkPatience)
	defer l.steadyLoad(ctx, "lag", nil)()
	defer cancel()

	var micros generator.Histogram
	from, m := time.Now().Add(linkWarmUp), startMeter(t.process)
	for micros.Total() < int64(t.b.seconds)*linkRate/recordBytes {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return err
		}
		fetches.EachRecord(func(r *kgo.Record) {
			if r.Timestamp.After(from) {
				micros.Add(time.Since(r.Timestamp).Microseconds())
			}
		})
	}
	r := newResult("lag", "10 MB/s in %d partitions, from the source's producer to the mirror's consumer", linkPartitions)
	for _, p := range []float64{50, 99, 100} {
		r.add(fmt.Sprintf("p%g", p), "ms", float64(micros.Percentile(p))/1000)
	}
	return t.b.results.add(m.stop().addOther(r).aim(micros.Percentile(99) < 100_000, "p99 under 100 ms"))
}

// cutover measures for how long neither cluster accepts records.
func (l *linkBench) cutover(ctx context.Context, t *linkTarget) error {
	var topics []string
	for i := range cutovers {
		topics = append(topics, fmt.Sprintf("cutover-%d", i))
	}
	if err := l.mirror(ctx, t, "cutover-", topics...); err != nil {
		return err
	}
	var pauses []float64
	for _, topic := range topics {
		pause, err := l.cutoverPause(ctx, t, topic)
		if err != nil {
			return err
		}
		pauses = append(pauses, pause.Seconds())
	}
	r := newResult("cutover", "%d times at 10 MB/s, from the last ack of the source to the first of Tidewater", cutovers)
	r.add("shortest", "s", slices.Min(pauses)).add("longest", "s", slices.Max(pauses))
	return t.b.results.add(r.aim(slices.Max(pauses) < 5, "under 5 s"))
}

func (l *linkBench) cutoverPause(ctx context.Context, t *linkTarget, topic string) (time.Duration, error) {
	// The producer stops at its first error, which the block causes.
	loading, stop := context.WithCancel(ctx)
	var lastAck time.Time
	wait := l.steadyLoad(loading, topic, func(_ *kgo.Record, err error) {
		if err != nil {
			stop()
			return
		}
		lastAck = time.Now()
	})
	err := errors.Join(loop.Sleep(ctx, linkWarmUp), t.link(ctx, "cutover", topic))
	if err == nil {
		err = t.k.ProduceSync(ctx, &kgo.Record{Topic: topic}).FirstErr()
	}
	firstAck := time.Now()
	stop()
	wait()
	return firstAck.Sub(lastAck), err
}
