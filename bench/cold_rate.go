package main

import (
	"context"
	"fmt"
	"sync/atomic"
	"syscall"

	"golang.org/x/sync/errgroup"

	"tidewater/bench/history"
	"tidewater/internal/devenv/run"
	"tidewater/internal/objstore"
)

// coldShareAim is the percentage of the plain loops' MB/s that consumers should reach.
const coldShareAim = 80

// coldHistory returns a topic with batches of 16 KiB, the default of the Java producer. Its
// segments have 64 MiB, the largest size of an object; a quick run has smaller ones.
func (b *bench) coldHistory(name string, partitions, segments int) *history.Topic {
	return &history.Topic{Name: name, Shape: history.Shape{Partitions: partitions, Segments: segments, Batches: b.scaled(4096), Records: 16, ValueBytes: 1012}}
}

// coldRate runs the figure cold-rate: one consumer and sixteen, each on its own partition, next to
// as many plain loops of GETs. It runs with and without limits on the store.
func coldRate(ctx context.Context, w *testbed) error {
	store, err := w.farStore(ctx)
	if err != nil {
		return err
	}
	one, sixteen := w.b.coldHistory("one", 1, 16), w.b.coldHistory("sixteen", 16, 2)
	if err := w.writeHistory(ctx, one, sixteen); err != nil {
		return err
	}
	if _, _, err := w.restoreTo(ctx, "node"); err != nil {
		return err
	}
	for _, limit := range []bool{true, false} {
		for _, t := range []*history.Topic{one, sixteen} {
			if err := w.coldRateCase(ctx, store, t, limit); err != nil {
				return err
			}
		}
	}
	return nil
}

func (w *testbed) coldRateCase(ctx context.Context, store *run.Process, t *history.Topic, limit bool) error {
	r := newResult("cold-rate", "consumers: %d, %s", t.Partitions, w.limitStore(limit))
	plainMB, plain, err := w.plainLoops(ctx, t)
	if err != nil {
		return err
	}
	// Each case has a new broker process, which starts with an empty cache.
	p, err := w.broker(ctx, "node")
	if err != nil {
		return err
	}
	if err := w.awaitLeaders(ctx, t); err != nil {
		return err
	}
	relayed := w.relay.bytes.Load()
	m := startMeter(p, store)
	mb, err := eachPartition(ctx, t, func(ctx context.Context, n int32) (int64, error) { return w.consumeAll(ctx, t, n) })
	if err != nil {
		return err
	}
	u := m.stop()
	mbps, plainMbps := mb/u.took.Seconds(), plainMB/plain.took.Seconds()
	r.add("", "MB/s", mbps).add("plain loops", "MB/s", plainMbps).add("share", "%", 100*mbps/plainMbps)
	if limit {
		r.add("from the store", "bytes per byte", float64(w.relay.bytes.Load()-relayed)/1e6/mb)
		r.aim(100*mbps/plainMbps >= coldShareAim, "%d %%", coldShareAim)
	} else {
		r.add("plain loops", "CPU-s per GB", 1000*plain.own/plainMB).add("consumers", "CPU-s per GB", 1000*u.own/mb)
	}
	r.add("broker", "CPU-s per GB", 1000*u.cpu[0]/mb).add("store", "CPU-s per GB", 1000*u.cpu[1]/mb)
	if err := w.b.results.add(u.addOther(r)); err != nil {
		return err
	}
	return p.Stop(syscall.SIGTERM, endTimeout)
}

// eachPartition reads all partitions at the same time, and returns the MB that read reported.
func eachPartition(ctx context.Context, t *history.Topic, read func(context.Context, int32) (int64, error)) (float64, error) {
	var sum atomic.Int64
	g, ctx := errgroup.WithContext(ctx)
	for n := range int32(t.Partitions) {
		g.Go(func() error {
			bytes, err := read(ctx, n)
			sum.Add(bytes)
			return err
		})
	}
	err := g.Wait()
	return float64(sum.Load()) / 1e6, err
}

// plainLoops reads the segment objects of each partition with one GET of 8 MiB after the other.
func (w *testbed) plainLoops(ctx context.Context, t *history.Topic) (mb float64, u cpuUsage, err error) {
	s, err := w.openBucket()
	if err != nil {
		return 0, u, err
	}
	defer s.Close()
	objects := make([][]objstore.Info, t.Partitions)
	for n := range objects {
		if objects[n], err = segmentObjects(ctx, s, t.Prefix(int32(n)), t.Name); err != nil {
			return 0, u, err
		}
		if len(objects[n]) != t.Segments {
			return 0, u, fmt.Errorf("%s-%d has %d segment objects, want %d", t.Name, n, len(objects[n]), t.Segments)
		}
	}
	m := startMeter()
	mb, err = eachPartition(ctx, t, func(ctx context.Context, n int32) (sum int64, err error) {
		for _, o := range objects[n] {
			bytes, err := getAll(ctx, s, o, aheadBytes)
			if err != nil {
				return 0, err
			}
			sum += bytes
		}
		return sum, nil
	})
	return mb, m.stop(), err
}

// consumeAll reads a partition with Kafka's default limits, and returns its size.
func (w *testbed) consumeAll(ctx context.Context, t *history.Topic, partition int32) (sum int64, err error) {
	r, err := w.openColdReader(t.Name, partition, 0)
	if err != nil {
		return 0, err
	}
	defer r.close()
	for r.at < t.End() && ctx.Err() == nil {
		n, err := r.fetch(defaultFetchBytes)
		if err != nil {
			return 0, err
		}
		sum += int64(n)
	}
	return sum, ctx.Err()
}
