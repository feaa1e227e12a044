package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"tidewater/bench/lossmeter"
	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
)

const (
	shapeTopic, shapeTable = "shape", "shape_table"
	// shapeWarmUp is the load before the measurement, in which clients and the replica find the topic.
	shapeWarmUp = 5 * time.Second
	// shapeWaitMax limits each wait for a cluster, and shapeReadMax a read of the history.
	shapeWaitMax, shapeReadMax = 3 * time.Minute, 8 * time.Second
	// lossSampleEvery does not divide a second, so samples fall on all moments between two uploads.
	lossSampleEvery = 37 * time.Millisecond
	bucketSizeEvery = 30 * time.Second
	tableLoadEvery  = 3 * time.Second
	// The aims, in seconds.
	lossP99Aim, lossMaxAim, replicaP99Aim, catchUpAim = 2, 5, 3, 120
)

// shapeCell measures one shape on the far store. It runs a load with a read replica, kills the
// brokers, restores them, reads the history, and runs the load again with a table.
type shapeCell struct {
	*testbed
	shape
	result  *result
	loss    *lossmeter.Meter
	running []*run.Process // the writable brokers
}

func (c *shapeCell) run(ctx context.Context) error {
	if _, err := c.farStore(ctx); err != nil {
		return err
	}
	c.processes.ReadyMax = shapeWaitMax
	c.loss = lossmeter.New(c.bucketDir)
	observe := c.loss.Stored
	c.relay.stored.Store(&observe)
	var flags []string
	properties := map[string]*string{}
	if c.expiring {
		flags, properties["retention.ms"] = []string{"--delete-grace", "1m"}, kadm.StringPtr("120000")
	}
	var err error
	if c.running, _, err = c.startCluster(ctx, c.brokers, flags...); err != nil {
		return err
	}
	if err := c.create(ctx, shapeTopic, properties); err != nil {
		return err
	}
	killed, err := c.stream(ctx)
	if err != nil {
		return err
	}
	defer c.kill()
	records, err := c.restore(ctx, killed)
	if err != nil || c.duration > 0 {
		return err
	}
	if err := c.history(ctx, records); err != nil {
		return err
	}
	return c.table(ctx)
}

// create creates a tiered topic, and waits for its leaders.
func (c *shapeCell) create(ctx context.Context, topic string, properties map[string]*string) error {
	k, err := c.client()
	if err != nil {
		return err
	}
	defer k.Close()
	properties["remote.storage.enable"] = kadm.StringPtr("true")
	if _, err := kadm.NewClient(k).CreateTopic(ctx, int32(c.partitions), int16(c.brokers), properties, topic); err != nil {
		return fmt.Errorf("create topic %s: %w", topic, err)
	}
	_, err = c.endOffsets(ctx, c.ports.kafka, topic)
	return err
}

// endOffsets waits until all partitions of a topic answer, and returns their ends.
func (c *shapeCell) endOffsets(ctx context.Context, addr, topic string) (ends kadm.ListedOffsets, _ error) {
	k, err := kgo.NewClient(kgo.SeedBrokers(addr), kgo.MetadataMinAge(100*time.Millisecond))
	if err != nil {
		return nil, err
	}
	defer k.Close()
	late := run.Wait(ctx, shapeWaitMax, "the leaders of "+topic, func() (bool, error) {
		ends, err = kadm.NewClient(k).ListEndOffsets(ctx, topic)
		return err == nil && ends.Error() == nil && len(ends[topic]) == c.partitions, nil
	})
	return ends, late
}

// kill ends all writable brokers at the same moment.
func (c *shapeCell) kill() {
	for _, p := range c.running {
		_ = p.Signal(syscall.SIGKILL) // it fails only if the process has ended
	}
	for _, p := range c.running {
		p.Kill()
	}
}

// stream runs the load next to a read replica, and returns when it killed the brokers.
func (c *shapeCell) stream(ctx context.Context) (killed time.Time, err error) {
	if err := run.Wait(ctx, shapeWaitMax, "the metadata that a replica needs", func() (bool, error) { return c.loss.HasMetadata(), nil }); err != nil {
		return killed, err
	}
	replica, err := c.startReplica(ctx)
	if err != nil {
		return killed, err
	}
	defer replica.Kill()
	if _, err := c.endOffsets(ctx, c.ports.replicaKafka, shapeTopic); err != nil {
		return killed, err
	}
	following, stop := context.WithCancel(ctx)
	var consumer errgroup.Group
	var lags durations
	consumer.Go(func() error {
		return c.consumeShape(following, c.ports.replicaKafka, func(r *kgo.Record) { lags.add(time.Since(r.Timestamp)) })
	})
	defer func() { stop(); err = errors.Join(err, consumer.Wait()) }()
	load, err := c.startLoad(ctx, shapeTopic, func(p int32, offset int64) { c.loss.Acked(shapeTopic, p, offset) })
	if err != nil {
		return killed, err
	}
	if err = loop.Sleep(ctx, shapeWarmUp); err == nil && c.outage > 0 {
		err = c.interrupt(ctx, load, &lags)
	}
	if err == nil {
		err = c.measure(ctx, load, &lags, replica)
	}
	killed = time.Now()
	c.kill()
	return killed, errors.Join(err, load.stop())
}

// interrupt takes the bucket away, and measures how long the uploads and the replica's consumer
// need to catch up afterwards.
func (c *shapeCell) interrupt(ctx context.Context, load *shapeLoad, lags *durations) error {
	c.relay.down.Store(true)
	if err := loop.Sleep(ctx, c.outage); err != nil {
		return err
	}
	c.relay.down.Store(false)
	back := time.Now()
	err := run.Wait(ctx, shapeWaitMax, "the uploads to catch up", func() (bool, error) {
		loss, _ := c.loss.Sample(time.Now())
		return loss.Seconds() <= lossP99Aim, nil
	})
	took := time.Since(back).Seconds()
	c.result.add("caught up after", "s", took).aim(took <= catchUpAim, "catch-up")
	if err != nil {
		return err
	}
	var consumed int64
	err = run.Wait(ctx, shapeWaitMax, "the replica to catch up", func() (bool, error) {
		consumed += int64(len(lags.drain()))
		return float64(load.acked.Load()-consumed)*shapeValueBytes <= c.mbps*1e6, nil
	})
	c.result.add("replica caught up after", "s", time.Since(back).Seconds())
	return err
}

// measure samples the loss while the load runs, and adds the figures of that time.
func (c *shapeCell) measure(ctx context.Context, load *shapeLoad, lags *durations, replica *run.Process) error {
	load.latency.drain()
	lags.drain()
	acked, price, m := load.acked.Load(), c.relay.nanodollars.Load(), startMeter(c.running[0], replica)
	sampling, stop := context.WithTimeout(ctx, cmp.Or(c.duration, c.b.runFor()))
	defer stop()
	var samplers errgroup.Group
	var losses durations
	var longestPause time.Duration
	var bucketBytes int64
	samplers.Go(func() error {
		return loop.Every(sampling, bucketSizeEvery, func() { bucketBytes = max(bucketBytes, dirBytes(c.bucketDir)) })
	})
	samplers.Go(func() error {
		return loop.Every(sampling, lossSampleEvery, func() {
			loss, pause := c.loss.Sample(time.Now())
			losses.add(loss)
			longestPause = max(longestPause, pause)
		})
	})
	if err := errors.Join(samplers.Wait(), ctx.Err()); err != nil {
		return err
	}
	u, lost, behind, r := m.stop(), losses.drain(), lags.drain(), c.result
	seconds, records := u.took.Seconds(), float64(load.acked.Load()-acked)
	r.add("acked", "MB/s", records*shapeValueBytes/1e6/seconds).add("ack p99", "ms", 1000*percentile(load.latency.drain(), 99))
	r.add("loss p99", "s", percentile(lost, 99)).add("loss max", "s", lost[len(lost)-1]).add("longest pause", "s", longestPause.Seconds())
	r.aim(percentile(lost, 99) <= lossP99Aim && lost[len(lost)-1] <= lossMaxAim, "loss")
	r.add("requests", "$ a month", float64(c.relay.nanodollars.Load()-price)/1e9/seconds*month.Seconds())
	// Records that never reach the replica have no lag, so their share counts, too.
	r.add("replica p99", "s", percentile(behind, 99)).add("replica got", "%", 100*float64(len(behind))/max(records, 1))
	r.aim(percentile(behind, 99) <= replicaP99Aim && float64(len(behind)) >= records*(1-replicaP99Aim/seconds), "replica")
	if c.duration > 0 {
		r.add("bucket", "GB", float64(bucketBytes)/1e9)
	}
	mem, err := memory(c.running[0].PID())
	r.add("broker", "% of a core", 100*u.cpu[0]/seconds).add("broker memory", "MB", mem["VmHWM"]/1e6)
	u.addOther(r.add("replica", "% of a core", 100*u.cpu[1]/seconds))
	return err
}

// restore restores the cluster, and returns how many records it has.
func (c *shapeCell) restore(ctx context.Context, killed time.Time) (records int64, _ error) {
	c.relay.stored.Store(nil)
	began := time.Now()
	_, peakBytes, err := c.restoreTo(ctx, "restored")
	if err != nil {
		return 0, err
	}
	ends, err := c.restart(ctx, true)
	if err != nil {
		return 0, err
	}
	if err := c.loss.Restored(func(topic string, p int32) int64 { return ends[topic][p].Offset }); err != nil {
		return 0, err
	}
	lost, _ := c.loss.Sample(killed)
	c.result.add("restore", "s", time.Since(began).Seconds()).add("restore memory", "MB", peakBytes/1e6).add("restore lost", "s", lost.Seconds())
	ends.Each(func(o kadm.ListedOffset) { records += o.Offset })
	return records, nil
}

// restart starts the restored broker with an empty cache, on the far store or without delays.
func (c *shapeCell) restart(ctx context.Context, far bool) (kadm.ListedOffsets, error) {
	c.kill()
	c.limitStore(far)
	p, err := c.broker(ctx, "restored")
	if err != nil {
		return nil, err
	}
	c.running = []*run.Process{p}
	return c.endOffsets(ctx, c.ports.kafka, shapeTopic)
}

// history reads the restored records with one consumer: from the far store, then without delays.
func (c *shapeCell) history(ctx context.Context, records int64) error {
	for _, far := range []bool{true, false} {
		reading, stop := context.WithTimeout(ctx, shapeReadMax)
		began, downloaded, first, read := time.Now(), c.relay.bytes.Load(), shapeReadMax, int64(0)
		err := c.consumeShape(reading, c.ports.kafka, func(*kgo.Record) {
			first = min(first, time.Since(began))
			if read++; read == records {
				stop()
			}
		})
		if stop(); err != nil {
			return err
		}
		bytes := float64(read * shapeValueBytes)
		if mbps := bytes / 1e6 / time.Since(began).Seconds(); far {
			c.result.add("history", "MB/s", mbps).add("first record", "s", first.Seconds())
			if read > 0 {
				c.result.add("downloaded", "bytes per byte", float64(c.relay.bytes.Load()-downloaded)/bytes)
			}
		} else {
			c.result.add("history without delays", "MB/s", mbps)
		}
		if _, err := c.restart(ctx, !far); err != nil {
			return err
		}
	}
	return nil
}

// table runs the load on a topic with a table, which an engine loads again and again.
func (c *shapeCell) table(ctx context.Context) error {
	if err := c.create(ctx, shapeTable, map[string]*string{"tidewater.iceberg.mode": kadm.StringPtr("auto")}); err != nil {
		return err
	}
	load, err := c.startLoad(ctx, shapeTable, func(int32, int64) {})
	if err != nil {
		return err
	}
	var loads durations
	for began := time.Now(); time.Since(began) < c.b.runFor()/2 && err == nil; {
		if err = loop.Sleep(ctx, tableLoadEvery); err == nil {
			asked := time.Now()
			_, err = c.timeLoad(ctx, shapeTable, load.acked.Load())
			loads.add(time.Since(asked))
		}
	}
	if err = errors.Join(err, load.stop()); err == nil {
		c.result.add("table load p50", "s", percentile(loads.drain(), 50))
	}
	return err
}
