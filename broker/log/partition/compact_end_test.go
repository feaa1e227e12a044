package partition

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"testing"

	"tidewater/broker/log/segment"
	"tidewater/internal/cleaner"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// One piece can take minutes, and the pass would keep the file of a deleted topic for that long.
func TestCompactionEndsInsideAPiece(t *testing.T) {
	k := newKeyed(t, 1)
	k.world.open()
	for range 20 {
		k.put(record.Builder{}, 0)
	}
	k.write(true)
	p := k.p
	r := compaction{Compaction: k.c, p: p}
	largest := slices.MaxFunc(r.begin(), func(a, b segment.Info) int { return cmp.Compare(a.Next-a.Base, b.Next-b.Base) })
	r.cleaner.Keys = cleaner.NewKeys(r.KeysBytesMax, r.Salt())
	ctx := closingContext{t.Context(), func() { p.closed = r.cleaner.Keys.Len() > 0 }}
	at, err := r.gather(ctx, []segment.Info{largest}, cleaner.Plan{From: largest.Base, To: largest.Next})
	p.closed = false
	if twoBatches := record.Offset(8); !errors.Is(err, logio.ErrClosed) || at > largest.Base+twoBatches {
		t.Errorf("the pass reaches offset %d of %d: %v", at, largest.Next, err)
	}
}

// closingContext calls a function whenever it is checked.
type closingContext struct {
	context.Context
	checked func()
}

func (c closingContext) Err() error {
	c.checked()
	return nil
}
