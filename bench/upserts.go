package main

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/launch"
	"tidewater/internal/devenv/run"
)

const (
	upsertTopic = "accounts"
	upsertKeys  = 10_000_000
	// The hour of changes runs as fast as it can. A reader loads the table after each minute of it.
	upsertMinutes, upsertsPerMinute = 60, 60_000
	// scanPython has the engines. test/e2e/install creates it.
	scanPython = ".venv/bin/python"
)

// upserts runs the figure upserts, for both format versions.
func upserts(ctx context.Context, b *bench) error {
	if out, err := exec.CommandContext(ctx, "test/e2e/install").CombinedOutput(); err != nil {
		return fmt.Errorf("install the engines: %w: %s", err, out)
	}
	for _, version := range []int{2, 3} {
		if err := upsertVersion(ctx, b, version); err != nil {
			return fmt.Errorf("format version %d: %w", version, err)
		}
	}
	return nil
}

// upsertRun is one table with one row per key.
type upsertRun struct {
	*testbed
	k       *kgo.Client
	broker  *run.Process
	name    string // of its results
	keys    int
	records int64
	random  *rand.Rand
}

func upsertVersion(ctx context.Context, b *bench, version int) (err error) {
	u := &upsertRun{keys: b.scaled(upsertKeys), random: rand.New(rand.NewPCG(1, 2))}
	u.name = fmt.Sprintf("format version %d, %d keys", version, u.keys)
	if u.testbed, err = b.newWorld(); err != nil {
		return err
	}
	defer u.close(&err)
	if _, u.broker, u.k, err = u.tiered(ctx); err != nil {
		return err
	}
	defer u.k.Close()
	err = launch.CreateTopic(ctx, u.k, upsertTopic, 3, append(tableProperties("auto"),
		"tidewater.iceberg.upsert", "key", "tidewater.iceberg.format.version", strconv.Itoa(version))...)
	const step = 500_000
	for first := 0; err == nil && first < u.keys; first += step {
		err = u.commit(ctx, min(step, u.keys-first), func(i int) int { return first + i })
	}
	for _, part := range []func(context.Context) error{u.million, u.hour, u.scans, u.newOwner} {
		if err == nil {
			err = part(ctx)
		}
	}
	return err
}

// commit produces n records, and waits until the table has them.
func (u *upsertRun) commit(ctx context.Context, n int, key func(i int) int) error {
	var failed atomic.Pointer[error]
	for i := range n {
		id := key(i)
		value := fmt.Appendf(nil, `{"id":%d,"balance":%d,"page":"/page/%d","session":"%016x","seconds":%d.5}`,
			id, u.random.IntN(1e6), u.random.IntN(1000), u.random.Uint64(), u.random.IntN(4000))
		u.k.Produce(ctx, &kgo.Record{Topic: upsertTopic, Key: strconv.AppendInt(nil, int64(id), 10), Value: value}, func(_ *kgo.Record, err error) {
			if err != nil {
				failed.Store(&err)
			}
		})
	}
	if err := u.k.Flush(ctx); err != nil {
		return err
	}
	if err := failed.Load(); err != nil {
		return fmt.Errorf("produce: %w", *err)
	}
	u.records += int64(n)
	return u.waitTable(ctx, upsertTopic, u.records)
}

func (u *upsertRun) anyKey(int) int { return u.random.IntN(u.keys) }

// million measures a million changes that no reader interrupts.
func (u *upsertRun) million(ctx context.Context) error {
	m := startMeter(u.broker)
	if err := u.commit(ctx, 1_000_000, u.anyKey); err != nil {
		return err
	}
	used := m.stop()
	r := newResult("upserts", "%s, a million random upserts and one load", u.name)
	return u.b.results.add(used.addOther(r.add("broker", "CPU-s", used.cpu[0])))
}

// hour measures the changes of an hour.
func (u *upsertRun) hour(ctx context.Context) error {
	before, err := launch.Metrics(ctx, u.ports.admin)
	m, n, minutes := startMeter(u.broker), upsertsPerMinute, u.b.scaled(upsertMinutes)
	for minute := 0; err == nil && minute < minutes; minute++ {
		err = u.commit(ctx, n, u.anyKey)
	}
	if err != nil {
		return err
	}
	used := m.stop()
	after, err := launch.Metrics(ctx, u.ports.admin)
	if err != nil {
		return err
	}
	r := newResult("upserts", "%s, %d loads after %d random upserts each", u.name, minutes, n)
	r.add("broker", "CPU-s per million", used.cpu[0]*1e6/float64(n*minutes)).add("in", "s", used.took.Seconds())
	r.add("to the store", "requests in all", storeUsageOf(before, after, 1).requests)
	return u.b.results.add(used.addOther(r))
}

// scans compares the engines' scans of the table with those of a copy, before and after a merge.
func (u *upsertRun) scans(ctx context.Context) error {
	for i, moment := range []string{"before", "after"} {
		if i > 0 {
			if _, _, err := u.command(ctx, "table", "optimize", upsertTopic, "--admin", u.ports.admin); err != nil {
				return err
			}
		}
		scan := exec.CommandContext(ctx, scanPython, "-B", "bench/upsert_scan.py", upsertTopic, strconv.Itoa(u.keys))
		scan.Env = append(os.Environ(), "CATALOG=http://"+u.ports.catalog, "BROKER=", "ADMIN=", "REGISTRY=", "PYTHONPATH=test/e2e/lake")
		scan.Stderr = os.Stderr
		out, err := scan.Output()
		var seconds map[string][2]float64
		if err == nil {
			err = json.Unmarshal(out, &seconds)
		}
		if err != nil {
			return fmt.Errorf("scan the table: %w", err)
		}
		r := newResult("upserts", "%s, a scan %s table optimize", u.name, moment)
		for _, engine := range []string{"DuckDB", "PyIceberg"} {
			r.add(engine, "s", seconds[engine][0]).add("which is", "times a fresh copy", seconds[engine][0]/seconds[engine][1])
		}
		if err := u.b.results.add(r); err != nil {
			return err
		}
	}
	return nil
}

// newOwner measures the first commit of a broker that has no key index, as after a change of owner.
func (u *upsertRun) newOwner(ctx context.Context) (err error) {
	if err := u.broker.Stop(os.Kill, endTimeout); err != nil {
		return err
	}
	if u.broker, err = u.testbed.broker(ctx, "node"); err != nil {
		return err
	}
	began := time.Now()
	if err := u.commit(ctx, 1000, u.anyKey); err != nil {
		return err
	}
	return u.b.results.add(newResult("upserts", "%s, the first commit of a new owner", u.name).add("after", "s", time.Since(began).Seconds()))
}
