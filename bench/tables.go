package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"tidewater/internal/devenv/run"
)

const (
	// quietPartitions is the number of partitions of each topic in the figure tables.
	quietPartitions = 3
	// quietWarmUp lets the broker create the tables before the measurement.
	quietWarmUp = 20 * time.Second
	// quietTicks is the number of steps in which the records of one second are sent.
	quietTicks = 10
	month      = 30 * 24 * time.Hour
)

// requestPrices are the dollars of one request to S3 Standard in us-east-1. Deletes are free.
var requestPrices = map[string]float64{"put": 5e-6, "put_stream": 5e-6, "list": 5e-6, "get": 4e-7, "head": 4e-7}

// manyTables runs the figure tables: many tiered topics get one record a second each, first
// without tables and then with them.
func manyTables(ctx context.Context, b *bench) error {
	for _, count := range b.tableCounts {
		var plain quietRun
		err := withQuietTopics(ctx, b, count, false, func(t *quietTopics) (err error) {
			if plain, err = t.measure(ctx, b.runFor()); err != nil {
				return err
			}
			return b.results.add(plain.result("%d topics without tables", count))
		})
		if err == nil {
			err = withQuietTopics(ctx, b, count, true, func(t *quietTopics) error { return t.tableRows(ctx, plain) })
		}
		if err != nil {
			return fmt.Errorf("%d topics: %w", count, err)
		}
	}
	return nil
}

// tableRows measures the tables without readers, with readers, and with a target lag of a second.
func (t *quietTopics) tableRows(ctx context.Context, plain quietRun) error {
	b, count := t.w.b, len(t.names)
	if err := t.makeHistory(ctx); err != nil {
		return err
	}
	short := min(b.runFor(), time.Minute)
	for _, row := range []struct {
		name  string
		span  time.Duration
		lagMs string
		read  func(context.Context, time.Duration) ([]float64, error)
	}{
		{name: fmt.Sprintf("after %d commits each", b.tableHistory), span: b.runFor()},
		{name: fmt.Sprintf("%d of them loaded once a second", queriedTables), span: short, read: t.query},
		{name: fmt.Sprintf("all loaded once, %d at a time", loadsAtOnce), span: min(short, 20*time.Second), read: t.loadAll},
		{name: "target lag 1 s", span: short, lagMs: "1000"},
	} {
		if err := t.setTargetLag(ctx, row.lagMs); err != nil {
			return err
		}
		var readers errgroup.Group
		var loadsMs []float64
		if row.read != nil {
			readers.Go(func() (err error) { loadsMs, err = row.read(ctx, row.span); return err })
		}
		q, err := t.measure(ctx, row.span)
		if err = errors.Join(err, readers.Wait()); err != nil {
			return fmt.Errorf("%s: %w", row.name, err)
		}
		r := q.against(plain, q.result("%d tables, "+row.name, count))
		if row.read != nil {
			slices.Sort(loadsMs)
			r.add("load p50", "ms", percentile(loadsMs, 50)).add("p99", "ms", percentile(loadsMs, 99))
		}
		if err := b.results.add(r); err != nil {
			return err
		}
	}
	return nil
}

// quietRun is what a broker did for a load of quiet topics.
type quietRun struct {
	use      use
	acksMs   []float64 // sorted
	resident float64   // bytes at the end
	// These are per second.
	cores, commits, requests, dollars float64
}

func (q quietRun) result(format string, count int) *result {
	r := newResult("tables", format, count)
	r.add("ack p50", "ms", percentile(q.acksMs, 50)).add("p99", "ms", percentile(q.acksMs, 99))
	r.add("broker", "cores", q.cores).add("resident", "MB", q.resident/1e6)
	r.add("to the store", "requests/s", q.requests).add("which cost", "$ a month", q.dollars*month.Seconds())
	return q.use.addOther(r)
}

// against adds what the tables of q cost in addition to the same topics without tables. The share
// of one commit includes its translation, and merges, expiry and cleaning.
func (q quietRun) against(plain quietRun, r *result) *result {
	r.add("p99", "times that without tables", percentile(q.acksMs, 99)/percentile(plain.acksMs, 99))
	if r.add("", "commits/s", q.commits); q.commits > 0 {
		r.add("each", "ms of CPU", 1000*(q.cores-plain.cores)/q.commits).add("and", "requests", (q.requests-plain.requests)/q.commits)
	}
	return r
}

// quietTopics is a broker with many topics.
type quietTopics struct {
	w     *world
	node  *run.Process
	k     *kgo.Client
	names []string
	acked []atomic.Int64 // records, by topic
}

// withQuietTopics runs work on a new broker, whose store has its files in memory.
func withQuietTopics(ctx context.Context, b *bench, count int, withTables bool, work func(*quietTopics) error) (err error) {
	t := &quietTopics{acked: make([]atomic.Int64, count)}
	if t.w, err = b.newWorld(); err != nil {
		return err
	}
	defer t.w.close(&err)
	if t.w.bucketDir, err = os.MkdirTemp(b.memoryDir, "tidewater-bench-"); err != nil {
		return err
	}
	if _, t.node, t.k, err = t.w.tiered(ctx, kgo.ProducerLinger(5*time.Millisecond), kgo.RecordDeliveryTimeout(manyTimeout)); err != nil {
		return err
	}
	defer t.k.Close()
	if t.names, err = createQuietTopics(ctx, t.k, count, withTables); err != nil {
		return err
	}
	if _, err := t.produce(ctx, quietWarmUp); err != nil {
		return err
	}
	return work(t)
}

func createQuietTopics(ctx context.Context, k *kgo.Client, count int, withTables bool) (topics []string, _ error) {
	configs := map[string]*string{"remote.storage.enable": new("true")}
	if withTables {
		configs["tidewater.iceberg.mode"] = new("key_value")
	}
	for i := range count {
		topics = append(topics, fmt.Sprintf("quiet%d", i))
	}
	admin := kadm.NewClient(k)
	admin.SetTimeoutMillis(int32(manyTimeout.Milliseconds()))
	answers, err := admin.CreateTopics(ctx, quietPartitions, 1, configs, topics...)
	if err = errors.Join(err, answers.Error()); err != nil {
		return nil, fmt.Errorf("create the topics: %w", err)
	}
	return topics, nil
}

func (t *quietTopics) measure(ctx context.Context, span time.Duration) (q quietRun, _ error) {
	w, node := t.w, t.node
	before, err := metrics(ctx, w.ports.admin)
	if err != nil {
		return q, err
	}
	m := startMeter(node)
	if q.acksMs, err = t.produce(ctx, span); err != nil {
		return q, err
	}
	q.use = m.stop()
	after, errMetrics := metrics(ctx, w.ports.admin)
	mem, errMemory := memory(node.PID())
	seconds := q.use.took.Seconds()
	q.cores, q.resident = q.use.cpu[0]/seconds, mem["VmRSS"]
	for name, value := range after {
		rate := (value - before[name]) / seconds
		if operation, ok := strings.CutPrefix(name, `tidewater_bucket_requests_total{operation="`); ok {
			q.requests += rate
			q.dollars += rate * requestPrices[strings.TrimSuffix(operation, `"}`)]
		} else if strings.HasPrefix(name, "tidewater_table_commits_total{") {
			q.commits += rate
		}
	}
	return q, errors.Join(errMetrics, errMemory)
}

// produce sends each topic one record a second. It returns the sorted times from when a
// record was due until its ack.
func (t *quietTopics) produce(ctx context.Context, span time.Duration) (acksMs []float64, _ error) {
	k, topics := t.k, t.names
	var mu sync.Mutex // guards acksMs and failed
	var failed error
	const step = time.Second / quietTicks
	begin := time.Now()
	for tick := range int(span / step) {
		due := begin.Add(time.Duration(tick) * step)
		if err := pause(ctx, time.Until(due)); err != nil {
			return nil, err
		}
		for i := tick % quietTicks; i < len(topics); i += quietTicks {
			k.Produce(ctx, &kgo.Record{Topic: topics[i], Value: fmt.Appendf(nil, `{"tick":%d,"topic":%d}`, tick, i)}, func(_ *kgo.Record, err error) {
				t.acked[i].Add(1) // an error fails the run
				mu.Lock()
				defer mu.Unlock()
				if acksMs = append(acksMs, time.Since(due).Seconds()*1000); failed == nil {
					failed = err
				}
			})
		}
	}
	if err := k.Flush(ctx); err != nil {
		return nil, err
	}
	mu.Lock()
	defer mu.Unlock()
	slices.Sort(acksMs)
	return acksMs, failed
}
