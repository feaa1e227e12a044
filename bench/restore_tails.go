package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"tidewater/internal/devenv/run"
	"tidewater/internal/devenv/s3"
)

// liveTails is a little less than the 1,000 tail objects that a broker keeps before it seals the
// segments of slow partitions. With default settings, that takes a quarter of an hour.
const liveTails = 900

// restoreTails runs the figure restore-tails: the restore of a broker that has run for long. To get
// there sooner, the broker uploads a tail object every 100 ms.
func restoreTails(ctx context.Context, w *testbed) error {
	if _, err := w.farStore(ctx); err != nil {
		return err
	}
	w.limitStore(false)
	l := newLedgerProducer()
	objects, stored, err := w.leaveTails(ctx, l, w.b.scaled(liveTails))
	if err != nil {
		return err
	}
	r := newResult("restore-tails", "%d tail objects, %s", objects, w.limitStore(true))
	begin := time.Now()
	_, peakBytes, err := w.restoreTo(ctx, "restored")
	if err != nil {
		return err
	}
	r.add("the command", "s", time.Since(begin).Seconds()).add("its peak memory", "MB", peakBytes/1e6)
	if _, err := w.broker(ctx, "restored"); err != nil {
		return err
	}
	k, err := w.client()
	if err != nil {
		return err
	}
	defer k.Close()
	if err := readAtLast(ctx, k, ledgerTopic); err != nil {
		return err
	}
	took := time.Since(begin)
	a, err := l.check(ctx, w.ports.kafka)
	if err == nil && a.Lost > 0 && a.FirstLost.Before(stored) {
		err = fmt.Errorf("the restore lacks %d of %d acked records, among them some that were in the bucket", a.Lost, a.Acked)
	}
	if err != nil {
		return err
	}
	return w.b.results.add(r.add("first fetch after", "s", took.Seconds()).aim(took <= firstFetchAim, "first fetch within %s", firstFetchAim))
}

// leaveTails runs a broker under load until it has written at least n tail objects, and kills it.
// It returns their number, and a time before which all acked records are in the bucket.
func (w *testbed) leaveTails(ctx context.Context, l *ledgerProducer, n int) (objects int, stored time.Time, err error) {
	p, err := w.processes.Spawn("broker", w.devOnBucket("node").With("--tail-every", "100ms"))
	if err != nil {
		return 0, stored, err
	}
	defer p.Kill()
	brokers := []string{w.ports.kafka}
	if err := errors.Join(p.Ready(ctx, w.ports.admin, readyTimeout), createLedgerTopic(ctx, brokers)); err != nil {
		return 0, stored, err
	}
	await := func(n int) error {
		return run.Wait(ctx, commandMax, fmt.Sprintf("%d tail objects", n), func() (bool, error) {
			var err error
			objects, err = w.tailObjects()
			return objects >= n, errors.Join(err, l.err())
		})
	}
	stop, err := l.load(ctx, brokers, 0)
	if err != nil {
		return 0, stored, err
	}
	defer stop()
	if err := await(n); err != nil {
		return 0, stored, err
	}
	// Some of the next objects may have been collected already. The later ones have all acks so far.
	stored = time.Now()
	err = await(objects + 10)
	return objects, stored, err
}

// tailObjects counts the tail objects in the store's directory.
func (w *testbed) tailObjects() (int, error) {
	files, err := filepath.Glob(filepath.Join(w.bucketDir, s3.Bucket, "*", "*", "*", "tail", "*", "0*"))
	return len(files), err
}
