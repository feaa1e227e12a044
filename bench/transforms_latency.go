package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/loop"
	"tidewater/transform/api"
)

const (
	// transformRate is in records per second. The first second of a run does not count.
	transformRate = 10_000
	outputMsAim   = 250
	// endlessTurns is how often runaway code is switched on and off.
	endlessTurns = 5
	// startsAllowance is the time for each transform between a switch and the measurement.
	startsAllowance = 50 * time.Millisecond
)

// paced sends transformRate records a second to a topic, and returns when each was sent and acked.
func (w *transformTestbed) paced(ctx context.Context, topic string, records int) (sent, acked []time.Time, _ error) {
	k, err := w.client(kgo.DefaultProduceTopic(topic), kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.RoundRobinPartitioner()))
	if err != nil {
		return nil, nil, err
	}
	defer k.Close()
	sent, acked = make([]time.Time, records), make([]time.Time, records)
	var mu sync.Mutex
	var failed error
	for began, n := time.Now(), 0; n < records && loop.Sleep(ctx, time.Millisecond) == nil; {
		for ; n < min(records, int(time.Since(began).Seconds()*transformRate)); n++ {
			i := n
			sent[i] = time.Now()
			k.Produce(ctx, &kgo.Record{Value: loginValue(i)}, func(_ *kgo.Record, err error) {
				mu.Lock()
				defer mu.Unlock()
				if acked[i] = time.Now(); err != nil {
					failed = err
				}
			})
		}
	}
	err = k.Flush(ctx)
	mu.Lock()
	defer mu.Unlock()
	return sent, acked, errors.Join(err, failed, ctx.Err())
}

// between returns the times from one moment of each record to another, in ms and sorted.
func between(from, to []time.Time) []float64 {
	var times []time.Duration
	for i := transformRate; i < len(from); i++ {
		times = append(times, to[i].Sub(from[i]))
	}
	return sortedMs(times)
}

// outputLatency measures the time from the ack of an input until a reader of committed records has
// its output.
func (w *transformTestbed) outputLatency(ctx context.Context, code []byte) error {
	ctx, cancel := context.WithTimeout(ctx, w.b.runFor()+transformWait)
	defer cancel()
	if err := errors.Join(launch.CreateTopic(ctx, w.k, "paced", transformPartitions), w.deploy(ctx, "prompt", "paced", code)); err != nil {
		return err
	}
	consumer, err := w.client(kgo.ConsumeTopics("prompt"), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	if err != nil {
		return err
	}
	defer consumer.Close()
	seen := make([]time.Time, (w.b.seconds+1)*transformRate)
	var reading errgroup.Group
	reading.Go(func() error {
		for left := len(seen); left > 0; {
			fetches := consumer.PollFetches(ctx)
			if err := fetches.Err(); err != nil {
				return err
			}
			for r := range fetches.RecordsAll() {
				number, _, _ := bytes.Cut(bytes.TrimPrefix(r.Value, []byte(`{"n":`)), []byte(","))
				n, err := strconv.Atoi(string(number))
				if err != nil || n >= len(seen) || !seen[n].IsZero() {
					return fmt.Errorf("the output has %.40q, which is wrong or doubled", r.Value)
				}
				seen[n], left = time.Now(), left-1
			}
		}
		return nil
	})
	_, acked, err := w.paced(ctx, "paced", len(seen))
	if err != nil {
		cancel()
	}
	if err := errors.Join(err, reading.Wait()); err != nil {
		return err
	}
	ms := between(acked, seen)
	r := newResult("transforms", "from the ack of an input to its committed output, at %d records/s", transformRate)
	r.add("p50", "ms", percentile(ms, 50)).add("p99", "ms", percentile(ms, 99)).add("max", "ms", ms[len(ms)-1])
	return w.b.results.add(r.aim(percentile(ms, 99) <= outputMsAim, "p99 at most %d ms", outputMsAim))
}

// runaways is code that never finishes a record, and how many transforms run it. A broker has 32
// processes, so 40 loops also wait for each other.
var runaways = []struct {
	name, what, body string
	count            int
}{
	{"loop", "an endless loop", "for (;;);", 1},
	{"recursion", "endless recursion", "transform();", 1},
	{"allocation", "endless allocation", "const all = []; for (;;) all.push(new Uint8Array(1 << 20).fill(1));", 1},
	{"output", "output beyond the limit", `return Array(1e5).fill({value: "x".repeat(1000)});`, 1},
	{"loops", "40 endless loops", "for (;;);", 40},
}

// nextToRunaways measures the producer of another topic without and with transforms that run away
// on each record. They have dead-letter topics, so they never stop.
func (w *transformTestbed) nextToRunaways(ctx context.Context) error {
	if err := launch.CreateTopic(ctx, w.k, "other", transformPartitions); err != nil {
		return err
	}
	for _, code := range runaways {
		var names []string
		for i := range code.count {
			names = append(names, fmt.Sprint(code.name, "-", i))
			if err := w.deploy(ctx, names[i], "few", []byte("function transform() { "+code.body+" }")); err != nil {
				return err
			}
		}
		if err := w.nextTo(ctx, code.what, names); err != nil {
			return err
		}
	}
	return nil
}

// nextTo switches transforms off and on in turns, and leaves them off.
func (w *transformTestbed) nextTo(ctx context.Context, what string, names []string) error {
	all := func(req api.Request) (err error) {
		for i := 0; i < len(names) && err == nil; i++ {
			req.Name = names[i]
			_, err = api.Call(ctx, w.k, req)
		}
		return err
	}
	var p99 [2][]float64 // without the transforms, and with them
	steps := [2]api.Request{{Verb: api.Pause}, {Verb: api.Resume, From: "earliest"}}
	for turn := range 2 * endlessTurns {
		if err := all(steps[turn%2]); err != nil {
			return err
		}
		// Each process that starts has some time at full speed, as that of any transform has.
		if err := loop.Sleep(ctx, time.Duration(len(names))*startsAllowance); err != nil {
			return err
		}
		sent, acked, err := w.paced(ctx, "other", (w.b.seconds/6+2)*transformRate)
		if err != nil {
			return err
		}
		p99[turn%2] = append(p99[turn%2], percentile(between(sent, acked), 99))
	}
	r := newResult("transforms", "acks of another topic at %d records/s next to %s, medians of %d turns", transformRate, what, endlessTurns)
	alone, beside := percentile(slices.Sorted(slices.Values(p99[0])), 50), percentile(slices.Sorted(slices.Values(p99[1])), 50)
	r.add("p99 alone", "ms", alone).add("next to it", "ms", beside).add("ratio", "×", beside/alone)
	return errors.Join(all(steps[0]), w.b.results.sample("transforms", "p99 without "+what, "ms", p99[0]),
		w.b.results.sample("transforms", "p99 next to "+what, "ms", p99[1]),
		w.b.results.add(r.aim(beside < 2*alone, "under twice the p99")))
}
