package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
)

const (
	lagTopic = "lag"
	lagEvery = 100 * time.Millisecond
	// lagWait limits the wait for the first record and for the last records.
	lagWait = 30 * time.Second
	// lagPause is the pause of shiftPhase.
	lagPause = 290 * time.Millisecond
)

// lag runs the figure lag. It produces one record every 100 ms to the source cluster, and measures
// when a consumer of a read replica receives it. The replica has only read-only access to the
// bucket.
func lag(ctx context.Context, w *testbed) error {
	store, err := w.farStore(ctx)
	if err != nil {
		return err
	}
	p, err := w.broker(ctx, "node")
	if err != nil {
		return err
	}
	source, err := w.client(kgo.DefaultProduceTopic(lagTopic), kgo.ProducerLinger(0))
	if err != nil {
		return err
	}
	defer source.Close()
	if err := launch.CreateTopic(ctx, source, lagTopic, 1, "retention.ms", "-1", "remote.storage.enable", "true"); err != nil {
		return err
	}
	f := &lagTracker{acked: map[uint64]time.Time{}, seen: map[uint64]time.Time{}}
	if err := f.produce(ctx, source, 0); err != nil {
		return err
	}
	replica, follower, err := w.replica(ctx)
	if err != nil {
		return err
	}
	defer follower.Close()
	if err := f.consume(ctx, follower, 0); err != nil {
		return fmt.Errorf("wait for the first record: %w", err)
	}
	f.replica = replica
	m := startMeter(p, replica, store)
	if err := f.run(ctx, source, follower, uint64(w.b.runFor()/lagEvery)); err != nil {
		return err
	}
	return f.add(w.b, m.stop())
}

// startReplica starts a read replica with read-only access to the bucket.
func (w *testbed) startReplica(ctx context.Context) (*run.Process, error) {
	return w.processes.StartBroker(ctx, "replica", launch.Broker{Command: "replica", DataDir: filepath.Join(w.dir, "replica"),
		Kafka: w.ports.replicaKafka, Admin: w.ports.replicaAdmin, Flags: launch.BucketFlagsAs(w.bucketURL(), launch.ReadOnlyKey)})
}

// replica starts the read replica and a consumer on it.
func (w *testbed) replica(ctx context.Context) (*run.Process, *kgo.Client, error) {
	p, err := w.startReplica(ctx)
	if err != nil {
		return nil, nil, err
	}
	k, err := kgo.NewClient(kgo.SeedBrokers(w.ports.replicaKafka), kgo.ConsumeTopics(lagTopic), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	return p, k, err
}

// lagTracker stores when each record was acked and when it was consumed, by record number.
type lagTracker struct {
	mu          sync.Mutex
	acked, seen map[uint64]time.Time
	replica     *run.Process // nil until the measurement begins
}

// shiftPhase pauses the replica just after it has read an upload, when it has nothing to do.
//
// The source uploads once a second, and the replica looks four times a second. Left alone, the two
// keep their phase, so the moment at which the replica has started adds 0 to 250 ms to a whole run.
// A pause that is a little longer than the replica's own lets each run pass through all phases.
func (f *lagTracker) shiftPhase() error {
	if f.replica == nil {
		return nil
	}
	if err := f.replica.Signal(syscall.SIGSTOP); err != nil {
		return err
	}
	time.Sleep(lagPause)
	return f.replica.Signal(syscall.SIGCONT)
}

func (f *lagTracker) produce(ctx context.Context, k *kgo.Client, n uint64) error {
	err := k.ProduceSync(ctx, &kgo.Record{Value: binary.BigEndian.AppendUint64(nil, n)}).FirstErr()
	f.mu.Lock()
	defer f.mu.Unlock()
	f.acked[n] = time.Now()
	return err
}

// run produces records 1 to last, one each tick, while a consumer reads.
func (f *lagTracker) run(ctx context.Context, source, follower *kgo.Client, last uint64) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(last)*lagEvery+lagWait)
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- f.consume(ctx, follower, last) }()
	tick := time.NewTicker(lagEvery)
	defer tick.Stop()
	for n := uint64(1); n <= last; n++ {
		<-tick.C
		if err := f.produce(ctx, source, n); err != nil {
			cancel()
			return errors.Join(fmt.Errorf("produce record %d: %w", n, err), <-done)
		}
	}
	return <-done
}

// consume stores the arrival time of each record until it receives record number last.
func (f *lagTracker) consume(ctx context.Context, k *kgo.Client, last uint64) error {
	ctx, cancel := context.WithTimeout(ctx, time.Duration(last)*lagEvery+lagWait)
	defer cancel()
	for {
		fetches := k.PollFetches(ctx)
		if err := ctx.Err(); err != nil {
			return fmt.Errorf("wait for record %d on the replica: %w", last, err)
		}
		at, end := time.Now(), false
		f.mu.Lock()
		fetches.EachRecord(func(r *kgo.Record) {
			n := binary.BigEndian.Uint64(r.Value)
			f.seen[n], end = at, end || n >= last
		})
		f.mu.Unlock()
		if end {
			return nil
		}
		if err := f.shiftPhase(); err != nil {
			return err
		}
	}
}

func (f *lagTracker) add(b *bench, u cpuUsage) error {
	var lags []float64
	for n := uint64(1); n < uint64(len(f.acked)); n++ {
		seen, ok := f.seen[n]
		if !ok {
			return fmt.Errorf("record %d was acked, and not seen on the replica", n)
		}
		lags = append(lags, max(0, ms(seen.Sub(f.acked[n]))))
	}
	if err := b.results.sample("lag", "from ack to seen", "ms", lags); err != nil {
		return err
	}
	slices.Sort(lags)
	r := newResult("lag", "%d records, one each %s, from the ack to a consumer of the replica", len(lags), lagEvery)
	r.add("p50", "ms", percentile(lags, 50)).add("p99", "ms", percentile(lags, 99)).add("max", "ms", lags[len(lags)-1])
	for i, name := range []string{"source", "replica", "store"} {
		r.add(name, "% of a core", 100*u.cpu[i]/u.took.Seconds())
	}
	return b.results.add(u.addOther(r))
}
