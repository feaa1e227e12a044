package objstore_test

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"time"

	"tidewater/internal/objstore"
)

// checking reads another object with the context of each Get, as a store that follows a move does.
type checking struct {
	objstore.Store
	other []byte
	// decode, if set, makes Get return other memory than the store below.
	decode func([]byte) []byte
}

func (s *checking) Get(ctx context.Context, key string, offset, length int64) (body []byte, err error) {
	if body, err = s.Store.Get(ctx, key, offset, length); err != nil {
		return nil, err
	}
	if s.decode != nil {
		body = s.decode(body)
	}
	s.other, err = s.Store.Get(ctx, "other", offset, length)
	return body, err
}

// The buffer gets what the outermost Get returns, and no bytes of other requests. Each time that it
// is filled from the start, the caller is told before.
func TestGetIntoThroughAWrapper(t *testing.T) {
	s := &checking{Store: objstore.NewMem(time.Now)}
	must(t, s.Put(t.Context(), "k", []byte("abcd")))
	must(t, s.Put(t.Context(), "other", []byte("1234")))
	get := func(want string, wantCalls ...int) {
		t.Helper()
		var calls []int
		p := make([]byte, 3)
		n, err := objstore.GetInto(t.Context(), s, "k", 1, p, func(n int) { calls = append(calls, n) })
		must(t, err)
		if string(p[:n]) != want || string(s.other) != "234" || !slices.Equal(calls, wantCalls) {
			t.Errorf("read %q and %q with progress %v, want %q with %v", p[:n], s.other, calls, want, wantCalls)
		}
	}
	get("bcd", 0)
	s.decode = bytes.ToUpper
	get("BCD", 0, 0)
}
