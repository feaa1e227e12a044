package objstore_test

import (
	"errors"
	"testing"
	"time"

	"tidewater/internal/objstore"
)

// A ReadOnly store passes no write on, and no ranged read beyond its limit.
func TestReadOnlyRefusesWritesAndReadsBeyondItsLimit(t *testing.T) {
	ctx, mem := t.Context(), objstore.NewMem(time.Now)
	if err := mem.Put(ctx, "a", []byte("0123456789")); err != nil {
		t.Fatal(err)
	}
	r := objstore.NewReadOnly(mem, 15)
	for _, err := range []error{r.Put(ctx, "a", nil), r.PutIfAbsent(ctx, "b", nil), r.PutStreamIfAbsent(ctx, "b", objstore.Stream{}), r.Delete(ctx, "a")} {
		if !errors.Is(err, objstore.ErrDenied) {
			t.Errorf("a write ends with %v", err)
		}
	}
	for _, c := range []struct {
		length int64
		want   error
	}{{-1, nil}, {6, objstore.ErrReadLimit}, {5, nil}, {-1, objstore.ErrReadLimit}} {
		if _, err := r.Get(ctx, "a", 0, c.length); !errors.Is(err, c.want) {
			t.Errorf("a read of %d bytes ends with %v, want %v", c.length, err, c.want)
		}
	}
	if got, s := r.Usage(), mem.Stats(); got != (objstore.Usage{Bytes: 15, Requests: 2, Writes: 4, Limited: true}) ||
		s.Puts != 1 || s.Deletes != 0 || s.BytesOut != 15 {
		t.Errorf("usage %+v, the store saw %+v", got, s)
	}
}
