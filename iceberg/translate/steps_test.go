package translate

import (
	"context"
	"errors"
	"io"
	"testing"

	"tidewater/internal/objstore"
)

// discarding is a store that reads streams in small parts and keeps nothing.
type discarding struct{ objstore.Store }

func (discarding) PutStreamIfAbsent(ctx context.Context, _ string, body objstore.Stream) error {
	r := body.Open(ctx)
	defer r.Close()
	_, err := io.Copy(io.Discard, r)
	return err
}

// An error of any step ends the round, and the next round is not affected by the memory that the
// failed one passed on.
func TestErrorOfAStepEndsTheRound(t *testing.T) {
	stop := errors.New("stop")
	log := part(0, "a", "b", "c")
	left := 0
	tr, fs := translator(Config{Step: func(context.Context, int) error {
		if left--; left < 0 {
			return stop
		}
		return nil
	}})
	tr.cfg.FS.Store = discarding{fs.Store}
	for steps := range 100 {
		left = steps
		got, err := tr.Translate(t.Context(), keyValue(Range{Source: log, To: 3}))
		if left < 0 && errors.Is(err, stop) {
			continue
		}
		if left < 0 || err != nil || got.Rows() != 3 || steps == 0 {
			t.Fatalf("with %d steps allowed: %d rows, %v", steps, got.Rows(), err)
		}
		return
	}
	t.Fatal("no round succeeded")
}
