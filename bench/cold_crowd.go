package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"tidewater/bench/generator"
	"tidewater/bench/history"
	"tidewater/internal/devenv/launch"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

const (
	crowdReaders = 1000
	// crowdRate is what each reader takes, in bytes per second.
	crowdRate = 50_000
	// crowdWarm is the time in which readers start and latency is not measured.
	crowdWarm = 5 * time.Second
	// crowdSeconds is how long latency is measured. A reader's part of the topic lasts for 40 s.
	crowdSeconds = 20
	// crowdProduceRate is the load of the producer, in bytes per second.
	crowdProduceRate = 10e6
	// The aim: the producer's p99 grows by less than crowdSlowdownAim, while the readers get at least
	// crowdServedAim percent of their rate.
	crowdSlowdownAim, crowdServedAim = 2, 90
)

// coldCrowd runs the figure cold-crowd: the latency of a producer with and without 1,000 slow
// readers. Each reader has its own part of the history, so none finds another's data in the cache.
func coldCrowd(ctx context.Context, w *testbed) error {
	if _, err := w.farStore(ctx); err != nil {
		return err
	}
	t := w.b.coldHistory("sixteen", 16, 2)
	if err := w.writeHistory(ctx, t); err != nil {
		return err
	}
	if _, _, err := w.restoreTo(ctx, "node"); err != nil {
		return err
	}
	// A consumer with default limits fetches 1 MiB and needs 21 s for it. One with a small limit
	// fetches once a second.
	var aloneMs float64
	for _, fetchBytes := range []int32{0, defaultFetchBytes, crowdRate} {
		c := &coldReadCase{w: w, topic: t, fetchBytes: fetchBytes}
		r, p99, servedPercent, err := c.measure(ctx)
		if err != nil {
			return err
		}
		if fetchBytes == 0 {
			aloneMs = p99
		} else {
			r.add("p99", "times that without readers", p99/aloneMs).add("readers got", "% of their rate", servedPercent)
			r.aim(p99 < crowdSlowdownAim*aloneMs && servedPercent >= crowdServedAim, "under %d times, with %d %% of the rate", crowdSlowdownAim, crowdServedAim)
		}
		if err := w.b.results.add(r); err != nil {
			return err
		}
	}
	return nil
}

// coldReadCase is one case of coldCrowd.
type coldReadCase struct {
	w     *testbed
	topic *history.Topic
	// fetchBytes is the limit of each Fetch; 0 means that there are no readers.
	fetchBytes int32
	bytes      atomic.Int64 // that all readers got
}

func (c *coldReadCase) readers() int {
	if c.fetchBytes == 0 {
		return 0
	}
	return c.w.b.scaled(crowdReaders)
}

// measure runs the case on a new broker process.
func (c *coldReadCase) measure(ctx context.Context) (r *result, p99Ms, servedPercent float64, err error) {
	w := c.w
	p, err := w.broker(ctx, "node")
	if err != nil {
		return nil, 0, 0, err
	}
	spec, err := c.prepare(ctx)
	if err != nil {
		return nil, 0, 0, err
	}
	reading, stop := context.WithCancel(ctx)
	defer stop()
	var g errgroup.Group
	begin := time.Now()
	for i := range c.readers() {
		g.Go(func() error { return c.read(reading, i, begin) })
	}
	var load generator.Result
	var producer errgroup.Group
	producer.Go(func() (err error) { load, _, err = runGenerator(ctx, spec, false); return err })
	_ = loop.Sleep(ctx, crowdWarm) // the generator reports if ctx ends
	bytes, relayed, m := c.bytes.Load(), w.relay.bytes.Load(), startMeter(p)
	err = producer.Wait()
	u, bytes, relayed := m.stop(), c.bytes.Load()-bytes, w.relay.bytes.Load()-relayed
	stop()
	if err = errors.Join(err, g.Wait()); err != nil {
		return nil, 0, 0, err
	}
	if load.Fault != "" {
		return nil, 0, 0, errors.New(load.Fault)
	}
	mem, err := memory(p.PID())
	if err != nil {
		return nil, 0, 0, err
	}
	r = newResult("cold-crowd", "a producer of %d MB/s, no readers", int(crowdProduceRate/1e6))
	if n := c.readers(); n > 0 {
		r.Case = fmt.Sprintf("the same with %d readers of %d KB/s, %d KB per Fetch", n, crowdRate/1000, c.fetchBytes/1000)
		servedPercent = 100 * float64(bytes) / u.took.Seconds() / float64(n*crowdRate)
	}
	p99Ms = float64(load.Ack.Percentile(99)) / 1000
	r.add("ack p50", "ms", float64(load.Ack.Percentile(50))/1000).add("p99", "ms", p99Ms)
	r.add("store traffic", "MB/s", float64(relayed)/1e6/u.took.Seconds())
	r.add("broker", "% of a core", 100*u.cpu[0]/u.took.Seconds()).add("peak memory", "MB", mem["VmHWM"]/1e6)
	return r, p99Ms, servedPercent, p.Stop(syscall.SIGTERM, endTimeout)
}

// prepare creates a tiered topic for the producer, and returns its load.
func (c *coldReadCase) prepare(ctx context.Context) (generator.Spec, error) {
	s := generator.Spec{
		Kind: generator.Latency, Brokers: []string{c.w.ports.kafka}, Topic: fmt.Sprintf("live-%d", c.fetchBytes), Rate: crowdProduceRate,
		BatchBytes: 128 << 10, LingerMs: 5, WarmSeconds: crowdWarm.Seconds(), Seconds: float64(c.w.b.scaled(crowdSeconds)),
	}
	k, err := c.w.client()
	if err != nil {
		return s, err
	}
	defer k.Close()
	if err := c.w.awaitLeaders(ctx, c.topic); err != nil {
		return s, err
	}
	return s, launch.CreateTopic(ctx, k, s.Topic, 8, "remote.storage.enable", "true")
}

// read runs reader i until ctx ends. A reader that is late fetches without a pause.
func (c *coldReadCase) read(ctx context.Context, i int, begin time.Time) error {
	t, n := c.topic, c.readers()
	perPartition := (n + t.Partitions - 1) / t.Partitions
	batch := t.Segments * t.Batches * (i / t.Partitions) / perPartition
	r, err := c.w.openColdReader(t.Name, int32(i%t.Partitions), record.Offset(batch*t.Records))
	if err != nil {
		return err
	}
	defer r.close()
	lasts := func(bytes int) time.Duration { return time.Duration(bytes) * time.Second / crowdRate }
	// The first requests are spread evenly, so the later ones are, too.
	due := begin.Add(max(crowdWarm, lasts(int(c.fetchBytes))) * time.Duration(i) / time.Duration(n))
	for r.at < t.End() && ctx.Err() == nil && loop.Sleep(ctx, time.Until(due)) == nil {
		got, err := r.fetch(c.fetchBytes)
		if err != nil {
			return err
		}
		c.bytes.Add(int64(got))
		due = due.Add(lasts(got))
	}
	return nil
}
