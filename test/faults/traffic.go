package main

import (
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/bench/lossmeter"
)

// traffic observes the producers of all workloads through the hooks of their clients.
type traffic struct {
	meter *lossmeter.Meter

	mu        sync.Mutex
	open      map[*kgo.Client]bool
	waiting   map[*kgo.Record]time.Time
	latencies []float64 // in milliseconds, since the last sample
	failed    int       // records, since the last sample
	bytes     int64     // of all acked values
}

func newTraffic(bucketDir string) *traffic {
	return &traffic{meter: lossmeter.New(bucketDir), open: map[*kgo.Client]bool{}, waiting: map[*kgo.Record]time.Time{}}
}

// OnNewClient implements kgo.HookNewClient.
func (t *traffic) OnNewClient(c *kgo.Client) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.open[c] = true
}

// OnClientClosed implements kgo.HookClientClosed.
func (t *traffic) OnClientClosed(c *kgo.Client) {
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.open, c)
}

// OnProduceRecordBuffered implements kgo.HookProduceRecordBuffered.
func (t *traffic) OnProduceRecordBuffered(r *kgo.Record) {
	if r.Topic == listsTopic || r.Topic == copiesTopic {
		return // these producers are fenced and interrupted on purpose
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.waiting[r] = time.Now()
}

// OnProduceRecordUnbuffered implements kgo.HookProduceRecordUnbuffered.
func (t *traffic) OnProduceRecordUnbuffered(r *kgo.Record, err error) {
	if err == nil {
		t.meter.Acked(r.Topic, r.Partition, r.Offset)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	sent, timed := t.waiting[r]
	delete(t.waiting, r)
	if timed && err == nil {
		t.bytes += int64(len(r.Value))
		t.latencies = append(t.latencies, time.Since(sent).Seconds()*1000)
	} else if timed && r.Context.Err() == nil {
		t.failed++
	}
}

// longestWait returns the age of the oldest record without an answer.
func (t *traffic) longestWait() (longest time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, sent := range t.waiting {
		longest = max(longest, time.Since(sent))
	}
	return longest
}

func (t *traffic) sample() (latencies []float64, failed int) {
	t.mu.Lock()
	defer t.mu.Unlock()
	latencies, failed, t.latencies, t.failed = t.latencies, t.failed, nil, 0
	return latencies, failed
}

func (t *traffic) ackedMiB() float64 {
	t.mu.Lock()
	defer t.mu.Unlock()
	return float64(t.bytes) / (1 << 20)
}

// closeClients closes all clients. Nothing else ends an idempotent producer's wait for an answer.
func (t *traffic) closeClients() {
	t.mu.Lock()
	open := slices.Collect(maps.Keys(t.open))
	t.mu.Unlock()
	var closing sync.WaitGroup
	for _, c := range open {
		closing.Go(c.CloseAllowingRebalance)
	}
	closing.Wait()
}
