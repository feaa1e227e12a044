package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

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
		plain, err := quietTopics(ctx, b, count, false)
		if err != nil {
			return fmt.Errorf("%d topics without tables: %w", count, err)
		}
		if err := b.results.add(plain.result("%d topics without tables", count)); err != nil {
			return err
		}
		tables, err := quietTopics(ctx, b, count, true)
		if err != nil {
			return fmt.Errorf("%d tables: %w", count, err)
		}
		if err := b.results.add(tables.against(plain, tables.result("%d tables", count))); err != nil {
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

// quietTopics runs the load on a new broker, whose store has its files in memory.
func quietTopics(ctx context.Context, b *bench, count int, withTables bool) (q quietRun, err error) {
	w, err := b.newWorld()
	if err != nil {
		return q, err
	}
	defer w.close(&err)
	if w.bucketDir, err = os.MkdirTemp(b.memoryDir, "tidewater-bench-"); err != nil {
		return q, err
	}
	_, node, k, err := w.tiered(ctx, kgo.ProducerLinger(5*time.Millisecond), kgo.RecordDeliveryTimeout(manyTimeout))
	if err != nil {
		return q, err
	}
	defer k.Close()
	topics, err := createQuietTopics(ctx, k, count, withTables)
	if err != nil {
		return q, err
	}
	if _, err := produceQuietly(ctx, k, topics, quietWarmUp); err != nil {
		return q, err
	}
	if q, err = w.measureQuietly(ctx, node, k, topics); err != nil || !withTables {
		return q, err
	}
	// A table that is cheap because it lacks records would be no result.
	for _, topic := range []string{topics[0], topics[count-1]} {
		want, err := records(ctx, k, topic)
		if err == nil {
			err = w.waitTable(ctx, topic, want)
		}
		if err != nil {
			return q, err
		}
	}
	return q, nil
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

func (w *world) measureQuietly(ctx context.Context, node *run.Process, k *kgo.Client, topics []string) (q quietRun, _ error) {
	before, err := metrics(ctx, w.ports.admin)
	if err != nil {
		return q, err
	}
	m := startMeter(node)
	if q.acksMs, err = produceQuietly(ctx, k, topics, w.b.runFor()); err != nil {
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

// produceQuietly sends each topic one record a second. It returns the sorted times from when a
// record was due until its ack.
func produceQuietly(ctx context.Context, k *kgo.Client, topics []string, span time.Duration) (acksMs []float64, _ error) {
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
