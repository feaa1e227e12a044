package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"tidewater/bench/generator"
	"tidewater/internal/devenv/launch"
	"tidewater/internal/loop"
)

const (
	busyTopic      = "busy"
	busyPartitions = 6
	busyRate       = 50e6 // bytes per second
	busyWarmUp     = 5 * time.Second
	busyLoadEvery  = 5 * time.Second
	// backlogSeconds at half of busyRate make the backlog.
	backlogSeconds = 40
)

// busyCluster is one broker or several, with a store whose files are in memory.
type busyCluster struct {
	*testbed
	k    *kgo.Client
	pids map[int32]int
}

func withBusyCluster(ctx context.Context, b *bench, nodes int, work func(*busyCluster) error) (err error) {
	c := &busyCluster{pids: map[int32]int{}}
	if c.testbed, err = b.newWorld(); err != nil {
		return err
	}
	defer c.close(&err)
	if c.bucketDir, err = os.MkdirTemp(b.memoryDir, "tidewater-bench-"); err != nil {
		return err
	}
	if _, err := c.store(ctx); err != nil {
		return err
	}
	dev := c.devOnBucket("node")
	if nodes > 1 {
		dev.RPC = c.ports.rpc
		dev = dev.With("--nodes", strconv.Itoa(nodes))
	}
	p, err := c.processes.Spawn("broker", dev)
	if err != nil {
		return err
	}
	brokers, err := countUp(c.ports.kafka, nodes)
	if err == nil {
		err = awaitBrokers(ctx, p, brokers)
	}
	if c.pids[1] = p.PID(); err == nil && nodes > 1 {
		err = (&runningCluster{pids: c.pids, brokers: brokers}).readPids(p)
	}
	if err != nil {
		return err
	}
	if c.k, err = c.client(); err != nil {
		return err
	}
	defer c.k.Close()
	return work(c)
}

func (c *busyCluster) send(ctx context.Context, values string, rate, seconds float64) (generator.Result, error) {
	g, err := generator.Run(ctx, generator.Spec{Kind: generator.Latency, Brokers: []string{c.ports.kafka}, Topic: busyTopic, Values: values,
		Rate: rate, Seconds: seconds, WarmSeconds: busyWarmUp.Seconds(), BatchBytes: lakeBatchBytes, LingerMs: lakeLingerMs})
	if err == nil && g.Fault != "" {
		err = errors.New(g.Fault)
	}
	return g, err
}

func tableProperties(mode string) []string {
	props := []string{"remote.storage.enable", "true", "tidewater.iceberg.mode", mode}
	if mode == "json" {
		props = append(props, "tidewater.iceberg.json.schema", generator.JSONSchema())
	}
	return props
}

// busyTable runs the figure busy-table: one topic gets 50 MB/s while an engine loads its table. The
// same load runs on a plain topic, and on a tiered one without a table.
func busyTable(ctx context.Context, b *bench) error {
	for _, row := range []struct{ mode, values string }{{"key_value", generator.Random}, {"json", generator.JSON}} {
		var plainMs float64
		for _, kind := range []string{"plain", "tiered", row.mode} {
			props := map[string][]string{"tiered": {"remote.storage.enable", "true"}, row.mode: tableProperties(row.mode)}[kind]
			err := withBusyCluster(ctx, b, 1, func(c *busyCluster) error {
				if err := launch.CreateTopic(ctx, c.k, busyTopic, busyPartitions, props...); err != nil {
					return err
				}
				var reader errgroup.Group
				var slowestMs float64
				if kind == row.mode {
					reader.Go(func() (err error) { slowestMs, err = c.slowestLoad(ctx); return err })
				}
				g, err := c.send(ctx, row.values, busyRate, float64(b.seconds))
				if err = errors.Join(err, reader.Wait()); err != nil {
					return err
				}
				ms := float64(g.EndToEnd.Percentile(99)) / 1000
				if kind == "plain" {
					plainMs = ms
				}
				r := newResult("busy-table", "%s values, %s", row.values, kind).add("", "MB/s", g.MBps())
				if r.add("producer to consumer p99", "ms", ms).add("", "times that of a plain topic", ms/plainMs); kind == row.mode {
					r.add("slowest load", "ms", slowestMs)
				}
				return b.results.add(r)
			})
			if err != nil {
				return fmt.Errorf("%s: %w", kind, err)
			}
		}
	}
	return nil
}

func (c *busyCluster) slowestLoad(ctx context.Context) (slowestMs float64, _ error) {
	for end := time.Now().Add(c.b.runFor()); time.Now().Before(end); {
		if err := loop.Sleep(ctx, busyLoadEvery); err != nil {
			return 0, err
		}
		acked, err := records(ctx, c.k, busyTopic)
		if err != nil {
			return 0, err
		}
		ms, err := c.timeLoad(ctx, busyTopic, acked)
		if slowestMs = max(slowestMs, ms); err != nil {
			return 0, err
		}
	}
	return slowestMs, nil
}

// tableBacklog runs the figure table-backlog: a topic with a gigabyte of JSON gets a table, on one
// broker and on three. The brokers do nothing else meanwhile, so their CPU time is the table's.
func tableBacklog(ctx context.Context, b *bench) error {
	for _, nodes := range []int{1, 3} {
		if err := withBusyCluster(ctx, b, nodes, func(c *busyCluster) error { return c.backlog(ctx) }); err != nil {
			return fmt.Errorf("%d brokers: %w", nodes, err)
		}
	}
	return nil
}

func (c *busyCluster) backlog(ctx context.Context) error {
	if err := launch.CreateTopic(ctx, c.k, busyTopic, busyPartitions, "remote.storage.enable", "true", "segment.ms", "5000"); err != nil {
		return err
	}
	if _, err := c.send(ctx, generator.JSON, busyRate/2, backlogSeconds); err != nil {
		return err
	}
	want, err := records(ctx, c.k, busyTopic)
	if err = errors.Join(err, waitTiered(ctx, c.k, busyTopic, tierTimeout)); err != nil {
		return err
	}
	cpu, sum, began := make([]float64, len(c.pids)), 0.0, time.Now()
	addCPU := func(sign float64) (failed error) {
		for node, pid := range c.pids {
			seconds, err := readCPU(pid)
			cpu[node-1], sum, failed = cpu[node-1]+sign*seconds, sum+sign*seconds, errors.Join(failed, err)
		}
		return failed
	}
	if err := errors.Join(addCPU(-1), launch.AlterTopic(ctx, c.k, busyTopic, tableProperties("json")...)); err != nil {
		return err
	}
	if err := errors.Join(c.waitTable(ctx, busyTopic, want), addCPU(1)); err != nil {
		return err
	}
	took := time.Since(began).Seconds()
	r := newResult("table-backlog", "%d records of JSON, brokers: %d", want, len(cpu)).add("in", "s", took)
	return c.b.results.add(r.add("on", "cores", sum/took).add("the busiest broker did", "% of the work", 100*slices.Max(cpu)/sum))
}
