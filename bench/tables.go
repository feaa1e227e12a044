package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
	"tidewater/internal/loop"
)

const (
	// quietPartitions is the number of partitions of each topic in the figure tables.
	quietPartitions = 3
	// quietWarmUp lets the broker create the tables before the measurement.
	quietWarmUp = 20 * time.Second
	// quietTicks is the number of steps in which the records of one second are sent.
	quietTicks = 10
)

// manyTables runs the figure tables: many tiered topics get one record a second each, first with
// tables and then without.
func manyTables(ctx context.Context, b *bench) error {
	for _, count := range b.tableCounts {
		var rows []tableRow
		var plain quietRun
		err := withQuietTopics(ctx, b, count, true, func(t *quietTopics) (err error) { rows, err = t.tableRows(ctx); return err })
		if len(rows) > 0 { // these took long, so a later row that fails must not cost them their ratios
			err = errors.Join(err, withQuietTopics(ctx, b, count, false, func(t *quietTopics) (err error) {
				if plain, err = t.measure(ctx, b.runFor()); err != nil {
					return err
				}
				return b.results.add(plain.result("%d topics without tables", count))
			}))
		}
		for _, row := range rows {
			r := row.result("%d tables, "+row.name, count)
			if plain.acksMs != nil { // else the run has failed
				r = row.against(plain, r)
			}
			if row.loadsMs != nil {
				r.add("load p50", "ms", percentile(row.loadsMs, 50)).add("p99", "ms", percentile(row.loadsMs, 99))
			}
			err = errors.Join(err, b.results.add(r))
		}
		if err != nil {
			return fmt.Errorf("%d topics: %w", count, err)
		}
	}
	return nil
}

// tableRow is one load on the topics with tables.
type tableRow struct {
	quietRun
	name    string
	loadsMs []float64 // sorted; nil without readers
}

// tableRows measures the tables without readers, with readers, and with a target lag of a second.
// With an error it returns the rows before it.
func (t *quietTopics) tableRows(ctx context.Context) (rows []tableRow, _ error) {
	b := t.w.b
	if err := t.makeHistory(ctx); err != nil {
		return nil, err
	}
	short := min(b.runFor(), time.Minute)
	for _, load := range []struct {
		name  string
		span  time.Duration
		lagMs string
		read  func(context.Context, time.Duration) ([]float64, error)
	}{
		{name: fmt.Sprintf("%s after %d commits each", b.runFor(), b.tableHistory), span: b.runFor()},
		{name: fmt.Sprintf("%d of them loaded once a second", queriedTables), span: short, read: t.query},
		{name: fmt.Sprintf("all loaded once, %d at a time", loadsAtOnce), span: min(short, 20*time.Second), read: t.loadAll},
		{name: "target lag 1 s", span: short, lagMs: "1000"},
	} {
		if err := t.setTargetLag(ctx, load.lagMs); err != nil {
			return rows, err
		}
		say("measuring %d tables, %s", len(t.names), load.name)
		row := tableRow{name: load.name}
		var readers errgroup.Group
		if load.read != nil {
			readers.Go(func() (err error) { row.loadsMs, err = load.read(ctx, load.span); return err })
		}
		var err error
		row.quietRun, err = t.measure(ctx, load.span)
		if err = errors.Join(err, readers.Wait()); err != nil {
			return rows, fmt.Errorf("%s: %w", load.name, err)
		}
		slices.Sort(row.loadsMs)
		rows = append(rows, row)
	}
	return rows, nil
}

// quietRun is what a broker did for a load of quiet topics.
type quietRun struct {
	cpuUsage cpuUsage
	acksMs   []float64 // sorted
	resident float64   // bytes at the end
	storeUsage
	// These are per second.
	cores, commits float64
	// merged counts the files that merges replaced, and expired the snapshots that were removed.
	merged, expired float64
	// totals has the commits of each topic's table at the end.
	totals map[string]float64
}

func (q quietRun) result(format string, count int) *result {
	r := newResult("tables", format, count)
	r.add("ack p50", "ms", percentile(q.acksMs, 50)).add("p99", "ms", percentile(q.acksMs, 99))
	r.add("broker", "cores", q.cores).add("resident", "MB", q.resident/1e6)
	return q.cpuUsage.addOther(q.addCost(r))
}

// against adds what the tables of q cost in addition to the same topics without tables. The share
// of one commit includes its translation, and merges, expiry and cleaning.
func (q quietRun) against(plain quietRun, r *result) *result {
	r.add("p99", "times that without tables", percentile(q.acksMs, 99)/percentile(plain.acksMs, 99))
	if r.add("", "commits/s", q.commits); q.commits > 0 {
		r.add("each", "ms of CPU", 1000*(q.cores-plain.cores)/q.commits).add("and", "requests", (q.requests-plain.requests)/q.commits)
	}
	return r.add("merged", "files", q.merged).add("expired", "snapshots", q.expired)
}

// quietTopics is a broker with many topics.
type quietTopics struct {
	w     *testbed
	node  *run.Process
	k     *kgo.Client
	names []string
	acked []atomic.Int64 // records, by topic
	// active has the topics that get records. If it is nil, all do.
	active map[string]bool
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
	if t.names, err = createQuietTopics(ctx, t.k, count, withTables, b.tableUpserts); err != nil {
		return err
	}
	if _, err := t.produce(ctx, quietWarmUp); err != nil {
		return err
	}
	return work(t)
}

func createQuietTopics(ctx context.Context, k *kgo.Client, count int, withTables, upserts bool) (topics []string, _ error) {
	configs := map[string]*string{"remote.storage.enable": new("true")}
	if withTables {
		configs["tidewater.iceberg.mode"] = new("key_value")
	}
	if withTables && upserts {
		configs["tidewater.iceberg.upsert"] = new("key")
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
	before, err := launch.Metrics(ctx, w.ports.admin)
	if err != nil {
		return q, err
	}
	m := startMeter(node)
	if q.acksMs, err = t.produce(ctx, span); err != nil {
		return q, err
	}
	q.cpuUsage = m.stop()
	after, errMetrics := launch.Metrics(ctx, w.ports.admin)
	mem, errMemory := memory(node.PID())
	seconds := q.cpuUsage.took.Seconds()
	q.cores, q.resident, q.totals = q.cpuUsage.cpu[0]/seconds, mem["VmRSS"], map[string]float64{}
	q.storeUsage = storeUsageOf(before, after, seconds)
	for name, value := range after {
		if topic, ok := strings.CutPrefix(name, `tidewater_table_commits_total{topic="`); ok {
			q.commits += (value - before[name]) / seconds
			q.totals[strings.TrimSuffix(topic, `"}`)] = value
		} else if strings.HasPrefix(name, "tidewater_table_merged_files_total{") {
			q.merged += value - before[name]
		} else if strings.HasPrefix(name, "tidewater_table_expired_snapshots_total{") {
			q.expired += value - before[name]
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
		if err := loop.Sleep(ctx, time.Until(due)); err != nil {
			return nil, err
		}
		for i := tick % quietTicks; i < len(topics); i += quietTicks {
			if t.active != nil && !t.active[topics[i]] {
				continue
			}
			r := &kgo.Record{Topic: topics[i], Value: fmt.Appendf(nil, `{"tick":%d,"topic":%d}`, tick, i)}
			if t.w.b.tableUpserts {
				r.Key = fmt.Append(nil, rand.IntN(100))
			}
			k.Produce(ctx, r, func(_ *kgo.Record, err error) {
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
