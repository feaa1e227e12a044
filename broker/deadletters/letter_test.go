package deadletters

import (
	"context"
	"errors"
	"testing"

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
