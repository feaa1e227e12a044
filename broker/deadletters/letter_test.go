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
	result logio.ReadResult
}

func (*largeBatchLog) Offsets() (logio.Offsets, error) { return logio.Offsets{}, nil }

func (l *largeBatchLog) Read(ctx context.Context, r logio.ReadRequest) (logio.ReadResult, error) {
	l.loaded = r.Reserve == nil || r.Reserve(ctx, 31<<20)
	return l.result, nil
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

// Each batch has a large record that was accepted, and a small one that was rejected.
func TestStepDecodesFewLargeBatches(t *testing.T) {
	w, log, letters := New(), new(largeBatchLog), make([]letter, 5)
	w.Open(Config{})
	for i := range letters {
		b := record.Builder{Codec: record.Zstd}
		b.Add(0, nil, make([]byte, bodyBytesMax/2))
		b.Add(0, nil, []byte("rejected"))
		batch, err := b.Build(record.Offset(2 * i))
		if err != nil {
			t.Fatal(err)
		}
		log.result.Batches, letters[i].Offset = append(log.result.Batches, batch), batch.LastOffset()
	}
	if got, err := (&delivery{w: w}).copyRecords(t.Context(), log, letters); len(got) != 2 || err != nil {
		t.Errorf("the step has %d letters: %v", len(got), err)
	}
}
