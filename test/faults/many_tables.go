package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"tidewater/internal/loop"
)

const (
	// ownTables is the number of tables that the other workloads have.
	ownTables       = 2
	tablePartitions = 3
	// The busy table gets a megabyte a second. A quarter of each value is random.
	busyTableRate, busyValueBytes = 32, 32 << 10
	// busyLoadsEvery lets enough gather between two loads of the busy table for its leaders to
	// translate.
	busyLoadsEvery = 20 * time.Second
	// A load may wait until a fault ends. With several readers, others still meet a broker that starts.
	tableReaders   = 4
	tableLoadEvery = time.Second
)

// manyTables is the workload of tables with the default target lag. The first is busy, and the
// others get a record a second. Each load must fail, or have all records that were acked before it.
type manyTables struct {
	*clients
	cluster *cluster
	tables  []*loadedTable

	loads, refused atomic.Int64
}

type loadedTable struct {
	*ledger
	acks atomic.Int64
}

func newManyTables(all *clients, c *cluster, count int) *manyTables {
	w := &manyTables{clients: all, cluster: c}
	for i := range count {
		w.tables = append(w.tables, &loadedTable{ledger: newLedger(all.tally, fmt.Sprintf("table%d", i), tablePartitions)})
	}
	return w
}

func (w *manyTables) create(ctx context.Context, replicas int16) error {
	props := maps.Clone(tiered)
	for _, name := range []string{"tidewater.iceberg.target.lag.ms", "segment.ms", "segment.bytes"} {
		delete(props, name)
	}
	for _, t := range w.tables {
		if err := w.topic(ctx, t.topic, tablePartitions, replicas, props); err != nil {
			return err
		}
	}
	return nil
}

func (w *manyTables) start(s *stages) {
	for i, t := range w.tables {
		s.send.Go(func() error { return w.produce(s, t, i) })
	}
	s.read.Go(func() error { return w.keepLoading(s.sending, 0, w.tables[:1], busyLoadsEvery) })
	if quiet := w.tables[1:]; len(quiet) > 0 {
		for reader := range tableReaders {
			s.read.Go(func() error { return w.keepLoading(s.sending, 1+reader, quiet, tableLoadEvery) })
		}
	}
}

func (w *manyTables) produce(s *stages, t *loadedTable, number int) error {
	random, rate, n := rand.New(rand.NewPCG(w.seed, uint64(number))), 1, 0
	if number == 0 {
		rate = busyTableRate
	}
	return w.sender(s, t.ledger, 1, rate, func() (*kgo.Record, key) {
		n++
		k, padding := t.next(1, n%tablePartitions), []byte(nil)
		if number == 0 {
			padding = make([]byte, busyValueBytes)
			for i := range busyValueBytes / 4 {
				padding[i] = byte(random.Uint32())
			}
		}
		return &kgo.Record{Partition: int32(n % tablePartitions), Value: stamp(k, padding)}, k
	}, func(key, time.Duration) { t.acks.Add(1) })
}

// keepLoading loads one of the tables at a random broker after each pause.
func (w *manyTables) keepLoading(ctx context.Context, reader int, tables []*loadedTable, pause time.Duration) error {
	random := rand.New(rand.NewPCG(w.seed, uint64(reader)))
	for {
		if loop.Sleep(ctx, w.pace.work*pause) != nil {
			return nil
		}
		t, broker := tables[random.IntN(len(tables))], 1+random.IntN(len(w.cluster.brokers))
		acked := t.acks.Load()
		rows, err := tableRows(ctx, w.cluster.url(brokerHost(broker), catalogPort), t.topic)
		if w.loads.Add(1); err != nil {
			w.refused.Add(1)
		} else if rows < acked {
			t.add(staleLoad, "a load at broker %d got %d rows, and %d records were acked before it", broker, rows, acked)
		}
	}
}

// tableRows loads a table, and returns the number of its rows by its newest snapshot.
func tableRows(ctx context.Context, catalogURL, name string) (int64, error) {
	_, meta, err := openTable(ctx, catalogURL, name, nil).call(ctx, http.MethodGet, nil)
	if err != nil || meta.CurrentSnapshot() == nil {
		return 0, err
	}
	if summary := meta.CurrentSnapshot().Summary; summary != nil {
		return strconv.ParseInt(summary.Properties["total-records"], 10, 64)
	}
	return 0, errors.New("the snapshot has no summary")
}

// finish audits each log, and compares its table with it.
func (w *manyTables) finish(ctx context.Context) string {
	var acked int64
	var audits errgroup.Group
	audits.SetLimit(tableReaders)
	for _, t := range w.tables {
		audits.Go(func() error {
			if _, err := w.audit(ctx, t.ledger); err != nil {
				t.add(stuck, "the log cannot be read from its start: %v", err)
			}
			w.verify(ctx, w.cluster, t.topic)
			return nil
		})
		acked += t.acks.Load()
	}
	_ = audits.Wait() // they report to the tally
	loads, refused := w.loads.Load(), w.refused.Load()
	if loads > 0 && refused == loads {
		w.report(stuck, "all %d loads of tables have failed", loads)
	}
	return fmt.Sprintf("%d more tables with %d records were compared with their logs; %d of their %d loads failed during faults.",
		len(w.tables), acked, refused, loads)
}
