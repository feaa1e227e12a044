package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"golang.org/x/sync/errgroup"

	"tidewater/bench/generator"
	"tidewater/internal/devenv/launch"
	"tidewater/internal/loop"
)

// behindEvery is the pause between two looks at how many records the bucket lacks.
const behindEvery = 130 * time.Millisecond

// uploads runs the figure uploads: what each produced byte costs until a segment in the bucket has
// it. The store has the latency of one in a cloud.
func uploads(ctx context.Context, b *bench) error {
	for _, row := range []struct {
		partitions int32
		rate       float64 // bytes per second, of all partitions
	}{{1, 3e6}, {1, 20e6}, {16, 50e6}, {1, 1e6}, {60, 7e6}} {
		if err := uploadsRow(ctx, b, row.partitions, row.rate); err != nil {
			return fmt.Errorf("%d partitions with %g MB/s: %w", row.partitions, row.rate/1e6, err)
		}
	}
	return nil
}

func uploadsRow(ctx context.Context, b *bench, partitions int32, rate float64) (err error) {
	c := &busyCluster{}
	if c.testbed, err = b.newWorld(); err != nil {
		return err
	}
	defer c.close(&err)
	if _, err := c.farStore(ctx); err != nil {
		return err
	}
	// Without the scrub, only uploads read from the disk.
	p, err := c.processes.StartBroker(ctx, "broker", c.devOnBucket("node").With("--scrub-bytes-per-second", "0"))
	if err != nil {
		return err
	}
	if c.k, err = c.client(); err != nil {
		return err
	}
	defer c.k.Close()
	if err := launch.CreateTopic(ctx, c.k, busyTopic, partitions, "remote.storage.enable", "true"); err != nil {
		return err
	}
	before, err := launch.Metrics(ctx, c.ports.admin)
	if err != nil {
		return err
	}
	readBefore := readIO(p.PID())["read_bytes"]
	var meter errgroup.Group
	var behind []float64
	meter.Go(func() (err error) { behind, err = c.secondsBehind(ctx); return err })
	_, err = c.send(ctx, generator.Random, rate, float64(b.seconds))
	if err = errors.Join(err, meter.Wait()); err != nil {
		return err
	}
	// The segments of slow partitions would be sealed only after a quarter of an hour.
	if err := launch.AlterTopic(ctx, c.k, busyTopic, "segment.ms", "1000"); err != nil {
		return err
	}
	if err := waitTiered(ctx, c.k, busyTopic, tierTimeout); err != nil {
		return err
	}
	after, err := launch.Metrics(ctx, c.ports.admin)
	if err != nil {
		return err
	}
	grown := func(name string) float64 { return after["tidewater_"+name] - before["tidewater_"+name] }
	produced, used := grown("produce_bytes_total"), storeUsageOf(before, after, 1)
	sent := grown(`bucket_transferred_bytes_total{operation="put"}`) + grown(`bucket_transferred_bytes_total{operation="put_stream"}`)
	r := newResult("uploads", "%d partitions with %g MB/s together", partitions, rate/1e6)
	r.add("to the store", "bytes per byte", sent/produced)
	r.add("from the disk", "bytes per byte", (readIO(p.PID())["read_bytes"]-readBefore)/produced)
	r.add("requests", "per GB", used.requests/produced*1e9).add("which cost", "$ per TB", used.dollars/produced*1e12)
	return b.results.add(r.addSpread("not confirmed in the bucket", "s", behind))
}

// secondsBehind returns, for many moments after the warm-up, how many seconds of records the broker
// has not confirmed in the bucket.
func (c *busyCluster) secondsBehind(ctx context.Context) (behind []float64, _ error) {
	if err := loop.Sleep(ctx, busyWarmUp); err != nil {
		return nil, err
	}
	var produced []float64
	began := time.Now()
	for time.Since(began) < c.b.runFor() {
		m, err := launch.Metrics(ctx, c.ports.admin)
		if err = errors.Join(err, loop.Sleep(ctx, behindEvery)); err != nil {
			return nil, err
		}
		behind, produced = append(behind, m["tidewater_bucket_lag_records"]), append(produced, m["tidewater_produce_records_total"])
	}
	perSecond := (produced[len(produced)-1] - produced[0]) / (time.Since(began) - behindEvery).Seconds()
	for i := range behind {
		behind[i] /= perSecond
	}
	return behind, nil
}
