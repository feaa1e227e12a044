package deadletters

import (
	"context"
	"errors"
	"testing"

	"tidewater/broker/coordinator/share"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

func TestOnlyLargeBatchesTakeTurns(t *testing.T) {
	w := New()
	w.Open(Config{})
	ctx, stop := context.WithCancel(t.Context())
	stop() // a delivery that has to wait gives up
	read := func(size int) error {
		var b record.Builder
		b.Add(0, nil, make([]byte, size))
		batch, err := b.Build(0)
		if err != nil {
			t.Fatal(err)
		}
		return (&delivery{w: w}).decompress(ctx, new(record.Reader), batch)
	}
	if err := errors.Join(read(smallBodyBytes), read(100)); err != nil {
		t.Fatal(err)
	}
	if err := read(smallBodyBytes); !errors.Is(err, errNoTurn) {
		t.Errorf("a second large batch: %v", err)
	}
}

// largeBatchLog asks for the memory of a large batch, as a partition does.
type largeBatchLog struct {
	share.Log
	loaded bool
}

func (*largeBatchLog) Offsets() (logio.Offsets, error) { return logio.Offsets{}, nil }

func (l *largeBatchLog) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	l.loaded = r.Reserve == nil || r.Reserve(ctx, 31<<20)
	return logio.ReadResult{}, nil
}

func TestLargeBatchIsNotReadBeforeItsTurn(t *testing.T) {
	w, log := New(), new(largeBatchLog)
	w.Open(Config{})
	ctx, stop := context.WithCancel(t.Context())
	defer w.large.Reserve(ctx, fair.Client{}, 1).Release()
	stop() // a delivery that has to wait gives up
	if _, err := (&delivery{w: w}).copyRecords(ctx, log, make([]letter, 1)); log.loaded || !errors.Is(err, errNoTurn) {
		t.Errorf("loaded is %t: %v", log.loaded, err)
	}
}
