package translate

import (
	"context"
	"errors"
	"testing"
	"time"

	"tidewater/internal/limit/turns"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// largeBatchLog asks for the memory of a large batch, as a partition does.
type largeBatchLog struct{ Source }

func (largeBatchLog) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	r.Reserve(ctx, 31<<20)
	return logio.ReadResult{}, nil
}

func TestReadOfALargeBatchWaitsForMemory(t *testing.T) {
	pool := turns.NewPool(0)
	read := func(ctx context.Context, memory *turns.Reservation) error {
		_, err := ReadCommitted(pool.WithJob(ctx, func() string { return "" }), largeBatchLog{}, 0, 1, memory)
		return err
	}
	var first, second turns.Reservation
	if err := read(t.Context(), &first); err != nil || pool.Used() != 31<<20 {
		t.Fatalf("the first read has reserved %d bytes: %v", pool.Used(), err)
	}
	ctx, stop := context.WithTimeout(t.Context(), time.Millisecond)
	defer stop()
	if err := read(ctx, &second); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("the second read has returned %v", err)
	}
}

// coldLog has a large batch in the bucket.
type coldLog struct {
	Source
	loaded bool
}

func (*coldLog) Offsets() (logio.Offsets, error) { return logio.Offsets{LocalLogStart: 1}, nil }

func (l *coldLog) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	l.loaded = r.Reserve == nil || r.Reserve(ctx, 31<<20)
	return logio.ReadResult{}, nil
}

func TestWarmingLoadsNoLargeBatch(t *testing.T) {
	log := new(coldLog)
	w := warmer{sources: []Source{log}, first: func(int, logio.Offsets) record.Offset { return 0 }}
	if err := w.readFirst(t.Context(), 0); err != nil || log.loaded {
		t.Errorf("loaded is %t: %v", log.loaded, err)
	}
}
