package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
)

const (
	startRuns  = 7
	startTopic = "start"
	// startBytes is how much is produced before the broker is stopped or killed.
	startBytes = 64 << 20
	dialEvery  = time.Millisecond
)

// start runs the figure start. It measures the time from starting `tidewater dev`, with its
// built-in store, to the first acked record. With a new data directory, that includes creating the
// topic.
func start(ctx context.Context, b *bench) error {
	var cold, stopped, killed []float64
	for range startRuns {
		c, s, k, err := startRun(ctx, b)
		if err != nil {
			return err
		}
		cold, stopped, killed = append(cold, c), append(stopped, s), append(killed, k)
	}
	for _, one := range []struct {
		name  string
		times []float64
	}{{"new data directory", cold}, {"after a clean stop", stopped}, {"after kill -9", killed}} {
		if err := b.results.sample("start", one.name, "ms", one.times); err != nil {
			return err
		}
		slices.Sort(one.times)
		r := newResult("start", "%s, to the first acked record", one.name)
		r.add("median", "ms", percentile(one.times, 50)).add("min", "ms", one.times[0]).add("max", "ms", one.times[len(one.times)-1])
		if err := b.results.add(r.add("of", "runs", startRuns)); err != nil {
			return err
		}
	}
	return nil
}

// startRun returns three start times in ms: with a new directory, after a clean stop, and after
// kill -9.
func startRun(ctx context.Context, b *bench) (cold, stopped, killed float64, err error) {
	w, err := b.newWorld()
	if err != nil {
		return
	}
	defer w.close(&err)
	p, cold, err := w.firstAck(ctx)
	if err != nil {
		return
	}
	if _, err = w.produce(ctx, load{topic: startTopic, batchBytes: 128 << 10, limit: time.Minute, bytesMax: startBytes}); err != nil {
		return
	}
	if err = p.Stop(syscall.SIGTERM, endTimeout); err != nil {
		return
	}
	if p, stopped, err = w.firstAck(ctx); err != nil {
		return
	}
	if _, err = w.produce(ctx, load{topic: startTopic, batchBytes: 128 << 10, limit: time.Minute, bytesMax: startBytes}); err != nil {
		return
	}
	if err = p.Stop(syscall.SIGKILL, endTimeout); err != nil {
		return
	}
	_, killed, err = w.firstAck(ctx)
	return
}

// firstAck starts `tidewater dev` and returns the ms until a record is acked. It polls the port
// every millisecond and creates the client only when the port is open. After a failed dial, a
// client would back off for longer than the broker takes to start.
func (w *testbed) firstAck(ctx context.Context) (*run.Process, float64, error) {
	at := time.Now()
	p, err := w.alone("data")
	if err != nil {
		return nil, 0, err
	}
	for !run.Listens(w.ports.kafka) {
		if p.HasEnded() {
			return nil, 0, errors.New("the broker ended before it accepted a connection")
		}
		if time.Since(at) > readyTimeout {
			return nil, 0, fmt.Errorf("no broker after %s", readyTimeout)
		}
		if err := loop.Sleep(ctx, dialEvery); err != nil {
			return nil, 0, err
		}
	}
	k, err := w.client(kgo.AllowAutoTopicCreation(), kgo.ProducerLinger(0))
	if err != nil {
		return nil, 0, err
	}
	defer k.Close()
	if err := k.ProduceSync(ctx, &kgo.Record{Topic: startTopic, Value: []byte("first")}).FirstErr(); err != nil {
		return nil, 0, fmt.Errorf("produce the first record: %w", err)
	}
	took := time.Since(at)
	if _, after, ok := strings.Cut(p.Output(), "ready after"); ok {
		after, _, _ = strings.Cut(after, ",")
		say("start: first ack after %d ms; the broker says ready after%s", took.Milliseconds(), after)
	}
	return p, float64(took.Microseconds()) / 1000, nil
}
