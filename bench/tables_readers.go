package main

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"golang.org/x/sync/errgroup"

	"tidewater/internal/loop"
)

const (
	queriedTables = 20
	loadsAtOnce   = 64
	historyLimit  = 2 * time.Hour
	historySpread = 32
	// historyAtOnce tables make their history at a time. The broker keeps the metadata of so many.
	historyAtOnce = 130
)

// setTargetLag sets the cluster's default, or removes it if ms is empty.
func (t *quietTopics) setTargetLag(ctx context.Context, ms string) error {
	change := kadm.AlterConfig{Name: "tidewater.iceberg.target.lag.ms", Value: &ms}
	if ms == "" {
		change.Op = kadm.DeleteConfig
	}
	answers, err := kadm.NewClient(t.k).AlterBrokerConfigs(ctx, []kadm.AlterConfig{change})
	for _, a := range answers {
		err = errors.Join(err, a.Err)
	}
	return err
}

// makeHistory gives the tables the snapshots and files of a long time, as fast as the broker can.
// It then dates the data files back, so that cleaning looks at them.
func (t *quietTopics) makeHistory(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, historyLimit)
	defer cancel()
	if err := t.setTargetLag(ctx, "1000"); err != nil {
		return err
	}
	const step = 5 * time.Second
	// Tables merge after 32 commits and expire after ten. With equal numbers, all would do so at once,
	// or none during the measurement.
	spread := min(historySpread, max(t.w.b.tableHistory, 1))
	for commits := map[string]float64{}; ; {
		t.active = map[string]bool{}
		for i, name := range t.names {
			if commits[name] < float64(t.w.b.tableHistory+i%spread) && len(t.active) < historyAtOnce {
				t.active[name] = true
			}
		}
		if len(t.active) == 0 {
			break
		}
		q, err := t.measure(ctx, step)
		if err != nil {
			return fmt.Errorf("make the history of the tables: %w", err)
		}
		commits = q.totals
	}
	t.active = nil
	if err := t.setTargetLag(ctx, ""); err != nil {
		return err
	}
	// Let the work end that is queued. One commit in a hundred tables is the rate without readers.
	for busy := true; busy; {
		q, err := t.measure(ctx, step)
		if err != nil {
			return err
		}
		busy = q.commits > max(float64(len(t.names))/100, 1)
	}
	yesterday := time.Now().Add(-25 * time.Hour)
	return filepath.WalkDir(t.w.bucketDir, func(path string, _ fs.DirEntry, err error) error {
		if err == nil && strings.HasSuffix(path, ".parquet") {
			err = os.Chtimes(path, yesterday, yesterday)
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil // the broker has just deleted it
		}
		return err
	})
}

// timeLoad returns the milliseconds of a load, which must have the records that were acked before.
func (w *testbed) timeLoad(ctx context.Context, topic string, acked int64) (float64, error) {
	began := time.Now()
	have, err := w.loadRecords(ctx, topic)
	if err == nil && have < acked {
		err = fmt.Errorf("a load of table %s got %d of %d acked records in %s", topic, have, acked, time.Since(began))
	}
	return time.Since(began).Seconds() * 1000, err
}

// query loads some tables once a second each, at different times.
func (t *quietTopics) query(ctx context.Context, span time.Duration) ([]float64, error) {
	loadsMs := make([][]float64, min(queriedTables, len(t.names)))
	var readers errgroup.Group
	began := time.Now()
	for i := range loadsMs {
		readers.Go(func() error {
			for due := time.Duration(i) * time.Second / queriedTables; due < span; due += time.Second {
				if err := loop.Sleep(ctx, due-time.Since(began)); err != nil {
					return err
				}
				ms, err := t.w.timeLoad(ctx, t.names[i], t.acked[i].Load())
				if loadsMs[i] = append(loadsMs[i], ms); err != nil {
					return err
				}
			}
			return nil
		})
	}
	err := readers.Wait()
	return slices.Concat(loadsMs...), err
}

// loadAll loads each table once.
func (t *quietTopics) loadAll(ctx context.Context, _ time.Duration) ([]float64, error) {
	loadsMs := make([]float64, len(t.names))
	var readers errgroup.Group
	readers.SetLimit(loadsAtOnce)
	for i, name := range t.names {
		readers.Go(func() (err error) { loadsMs[i], err = t.w.timeLoad(ctx, name, t.acked[i].Load()); return err })
	}
	return loadsMs, readers.Wait()
}
