package worker

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"tidewater/iceberg/translate"
	"tidewater/internal/logio"
	"tidewater/internal/topicconfig"
)

// largeBatchLog asks for the memory of a large batch in each read, as a partition does.
type largeBatchLog struct {
	translate.Source
	t    *testing.T
	held *atomic.Int64
}

func (l largeBatchLog) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	if r.Reserve == nil || !r.Reserve(ctx, 31<<20) {
		l.t.Error("a read has reserved no memory")
	}
	if n := l.held.Add(1); n > 1 {
		l.t.Errorf("the broker holds %d large batches", n)
	}
	time.Sleep(20 * time.Millisecond)
	got, err := l.Source.Read(ctx, r)
	got.Release = func() { l.held.Add(-1) }
	return got, err
}

func TestLargeBatchesOfOneUserPassOneAtATime(t *testing.T) {
	var held atomic.Int64
	var tables sync.WaitGroup
	for range 4 {
		w := newWorld(t, shared, topicconfig.ModeKeyValue)
		w.log.AppendValues("x")
		w.request.Ranges[0].Source = largeBatchLog{w.log, t, &held}
		tables.Go(func() {
			if got, err := w.translate(); err != nil || got.Rows() != 1 {
				t.Errorf("got %d rows: %v", got.Rows(), err)
			}
		})
	}
	tables.Wait()
}
