package main

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
)

const (
	// A broker with 2,000 quiet partitions keeps the most tail objects, 4,000. quietTails is a little
	// less.
	quietTailTopics = 700
	quietTails      = 3600
)

// restoreQuiet runs the figure restore-quiet: a read replica and then a restore read the bucket of
// a broker with many quiet partitions.
func restoreQuiet(ctx context.Context, b *bench) (err error) {
	t := &quietTopics{acked: make([]atomic.Int64, quietTailTopics)}
	if t.w, err = b.newWorld(); err != nil {
		return err
	}
	w := t.w
	defer w.close(&err)
	if _, err := w.farStore(ctx); err != nil {
		return err
	}
	w.limitStore(false)
	objects, err := t.leaveTails(ctx, b.scaled(quietTails))
	if err != nil {
		return err
	}
	r := newResult("restore-quiet", "%d partitions, %d tail objects, %s", quietTailTopics*quietPartitions, objects, w.limitStore(true))

	begin := time.Now()
	replica, k, err := w.replica(ctx)
	if err != nil {
		return err
	}
	defer k.Close()
	if err := t.awaitAcked(ctx, k); err != nil {
		return fmt.Errorf("read replica: %w", err)
	}
	r.add("a read replica has all records after", "s", time.Since(begin).Seconds())
	mem, err := memory(replica.PID())
	if replica.Kill(); err != nil {
		return err
	}
	r.add("its peak memory", "MB", mem["VmHWM"]/1e6)

	begin = time.Now()
	_, peakBytes, err := w.restoreTo(ctx, "restored")
	if err != nil {
		return err
	}
	r.add("the restore command", "s", time.Since(begin).Seconds()).add("its peak memory", "MB", peakBytes/1e6)
	if _, err := w.broker(ctx, "restored"); err != nil {
		return err
	}
	if k, err = w.client(); err != nil {
		return err
	}
	defer k.Close()
	if err := t.awaitAcked(ctx, k); err != nil {
		return fmt.Errorf("restored broker: %w", err)
	}
	return b.results.add(r.add("its broker has all records after", "s", time.Since(begin).Seconds()))
}

// leaveTails produces until the bucket has at least n tail objects, and kills the broker when the
// last records are there, too. It returns the number of objects.
func (t *quietTopics) leaveTails(ctx context.Context, n int) (objects int, err error) {
	w := t.w
	if t.node, err = w.processes.StartBroker(ctx, "broker", w.devOnBucket("node").With("--tail-every", "100ms")); err != nil {
		return 0, err
	}
	defer t.node.Kill()
	// Each record goes to the next partition, so that all partitions need tail objects.
	if t.k, err = w.client(kgo.RecordPartitioner(kgo.RoundRobinPartitioner()), kgo.RecordDeliveryTimeout(manyTimeout)); err != nil {
		return 0, err
	}
	defer t.k.Close()
	if t.names, err = createQuietTopics(ctx, t.k, len(t.acked), false, false); err != nil {
		return 0, err
	}
	const step, uploadWithin = 3 * time.Second, 5 * time.Second
	err = run.Wait(ctx, historyLimit, fmt.Sprintf("%d tail objects", n), func() (bool, error) {
		_, failed := t.produce(ctx, step)
		objects, err = w.tailObjects()
		return objects >= n, errors.Join(failed, err)
	})
	return objects, errors.Join(err, loop.Sleep(ctx, uploadWithin))
}

// awaitAcked waits until the partitions of each topic end after all its acked records.
func (t *quietTopics) awaitAcked(ctx context.Context, k *kgo.Client) error {
	return run.Wait(ctx, manyTimeout, "all acked records", func() (bool, error) {
		ends, _ := kadm.NewClient(k).ListEndOffsets(ctx, t.names...) // a partition that fails lacks its records
		for i, name := range t.names {
			var records int64
			for _, end := range ends[name] {
				records += max(end.Offset, 0)
			}
			if records != t.acked[i].Load() {
				return false, nil
			}
		}
		return true, nil
	})
}
