package main

import (
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"tidewater/bench/history"
	"tidewater/internal/record"
)

const (
	// firstFetchAim bounds the time from the start of a restore to the first fetch.
	firstFetchAim = 10 * time.Second
	// samplesMin is how many batches of a restored topic are checked at least, in addition to the
	// first one of each partition. checkers of them are fetched at a time.
	samplesMin, checkers = 100, 32
)

// restoreWide runs the figure restore-wide: 1,000 partitions with 100,000 segments.
func restoreWide(ctx context.Context, b *bench) error {
	return restoreLarge(ctx, b, "restore-wide", b.scaled(1000), 100)
}

// restoreLong runs the figure restore-long: one partition with a million segments.
func restoreLong(ctx context.Context, b *bench) error {
	return restoreLarge(ctx, b, "restore-long", 1, b.scaled(1_000_000))
}

// restoreLarge restores a topic with many segments per partition. Each segment has one record,
// because the number of objects matters here, and not their size.
func restoreLarge(ctx context.Context, b *bench, name string, partitions, segments int) (err error) {
	w, err := b.newWorld()
	if err != nil {
		return err
	}
	defer w.close(&err)
	if _, err := w.farStore(ctx); err != nil {
		return err
	}
	t := &history.Topic{Name: "past", Shape: history.Shape{Partitions: partitions, Segments: segments, Batches: 1, Records: 1, ValueBytes: 100}}
	if err := w.writeHistory(ctx, t); err != nil {
		return err
	}
	about := fmt.Sprintf("partitions: %d, segments: %d, %s", partitions, partitions*segments, w.limitStore(true))
	begin, requests := time.Now(), w.relay.requests.Load()
	_, peakBytes, err := w.restoreTo(ctx, "node")
	if err != nil {
		return err
	}
	r := newResult(name, "restore; %s", about).add("the command", "s", time.Since(begin).Seconds())
	r.add("its peak memory", "MB", peakBytes/1e6).add("its requests", "", float64(w.relay.requests.Load()-requests))
	took, err := w.openLarge(ctx, t, r, begin)
	if err != nil {
		return err
	}
	if err := b.results.add(r.aim(took <= firstFetchAim, "first fetch within %s", firstFetchAim)); err != nil {
		return err
	}
	r = newResult(name, "restart; %s", about)
	if _, err := w.openLarge(ctx, t, r, time.Now()); err != nil {
		return err
	}
	return b.results.add(r)
}

// openLarge starts a broker, fetches the first record, checks the topic, and stops the broker. It
// adds the times since begin to r, and returns that of the first fetch.
func (w *testbed) openLarge(ctx context.Context, t *history.Topic, r *result, begin time.Time) (time.Duration, error) {
	p, err := w.broker(ctx, "node")
	if err != nil {
		return 0, err
	}
	r.add("broker ready after", "s", time.Since(begin).Seconds())
	if err := w.fetchAt(ctx, t.Name, int32(t.Partitions-1), 0); err != nil {
		return 0, err
	}
	took := time.Since(begin)
	r.add("first fetch after", "s", took.Seconds())
	if t.Partitions > 1 {
		if err := w.fetchMany(ctx, t, t.Partitions, func(int) record.Offset { return 0 }); err != nil {
			return 0, err
		}
		r.add("all partitions after", "s", time.Since(begin).Seconds())
	}
	mem, err := memory(p.PID())
	if err != nil {
		return 0, err
	}
	r.add("broker's peak memory", "MB", mem["VmHWM"]/1e6)
	// The samples are spread over the whole log, up to its last record.
	n := max(samplesMin, t.Partitions)
	err = w.fetchMany(ctx, t, n, func(i int) record.Offset { return (t.End() - 1) * record.Offset(i+1) / record.Offset(n) })
	return took, errors.Join(err, w.awaitLeaders(ctx, t), p.Stop(syscall.SIGTERM, endTimeout))
}

// fetchMany checks n batches, from the partitions in turn.
func (w *testbed) fetchMany(ctx context.Context, t *history.Topic, n int, offset func(i int) record.Offset) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(checkers)
	for i := 0; i < n && ctx.Err() == nil; i++ {
		g.Go(func() error { return w.fetchAt(ctx, t.Name, int32(i%t.Partitions), offset(i)) })
	}
	return g.Wait()
}
