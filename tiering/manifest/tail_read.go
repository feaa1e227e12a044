package manifest

import (
	"context"
	"fmt"

	"tidewater/internal/objstore"
)

// tailHeadGuess is the least that the first request for a head reads. It holds about 120 extents.
const tailHeadGuess = 16 << 10

// ReadTail reads object n of a series, with its data.
func ReadTail(ctx context.Context, store objstore.Store, l Layout, s Series, n uint64) (*Tail, error) {
	body, err := store.Get(ctx, l.Tail(s, n), 0, -1)
	if err != nil {
		return nil, fmt.Errorf("read tail %s/%d: %w", s, n, err)
	}
	return decodeTailAt(l, s, n, body, DecodeTail)
}

// ReadTailHead reads the head of object n of a series with one or two range requests. guess is the
// expected size of the head, such as HeadBytes of the previous object, or 0. The result has Data
// only if the first request has returned the whole object.
func ReadTailHead(ctx context.Context, store objstore.Store, l Layout, s Series, n uint64, guess int64) (*Tail, error) {
	guess = max(guess+guess/8, tailHeadGuess)
	body, err := store.Get(ctx, l.Tail(s, n), 0, guess)
	if err != nil {
		return nil, fmt.Errorf("read tail %s/%d: %w", s, n, err)
	}
	if int64(len(body)) < guess {
		return decodeTailAt(l, s, n, body, DecodeTail)
	}
	// DecodeTailHead reports the error of a damaged header.
	if size, err := tailHeadBytes(body); err == nil && size > guess {
		rest, err := store.Get(ctx, l.Tail(s, n), guess, size-guess)
		if err != nil {
			return nil, fmt.Errorf("read tail %s/%d: %w", s, n, err)
		}
		body = append(body[:guess:guess], rest...)
	}
	return decodeTailAt(l, s, n, body, DecodeTailHead)
}

// decodeTailAt decodes an object, and verifies that it belongs under the key that it was read from.
func decodeTailAt(l Layout, s Series, n uint64, body []byte, decode func([]byte) (*Tail, error)) (*Tail, error) {
	t, err := decode(body)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", l.Tail(s, n), err)
	}
	if t.Series != s || t.Number != n || t.Header.Incarnation != l.Incarnation {
		return nil, fmt.Errorf("read %s: %w: it says %s/%d of incarnation %d", l.Tail(s, n), ErrCorrupt, t.Series, t.Number, t.Header.Incarnation)
	}
	return t, nil
}
