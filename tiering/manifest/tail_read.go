package manifest

import (
	"cmp"
	"context"
	"fmt"
	"slices"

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

// skipBytesMin is the least unwanted data that splits a read in two. Fewer bytes arrive sooner than
// the answer to another request.
const skipBytesMin = 512 << 10

// ReadExtents returns the data of the extents that want accepts, by their indexes, and nil for the
// others. If only the head was read, it makes range requests. Extent.Batches verifies the data.
func (t *Tail) ReadExtents(ctx context.Context, store objstore.Store, l Layout, want func(*Extent) bool) ([][]byte, error) {
	var wanted []int
	for i := range t.Extents {
		if x := &t.Extents[i]; x.Length > 0 && want(x) {
			wanted = append(wanted, i)
		}
	}
	slices.SortFunc(wanted, func(a, b int) int { return cmp.Compare(t.Extents[a].Position, t.Extents[b].Position) })
	data := make([][]byte, len(t.Extents))
	for len(wanted) > 0 {
		// One request reads the first n extents, which are close to each other.
		from := t.Extents[wanted[0]].Position
		n, to := 0, from
		for ; n < len(wanted) && t.Extents[wanted[n]].Position < to+skipBytesMin; n++ {
			to = max(to, t.Extents[wanted[n]].Position+t.Extents[wanted[n]].Length)
		}
		body, err := t.readData(ctx, store, l, from, to)
		if err != nil {
			return nil, err
		}
		for _, i := range wanted[:n] {
			data[i] = body[t.Extents[i].Position-from:][:t.Extents[i].Length]
		}
		wanted = wanted[n:]
	}
	return data, nil
}

// readData returns the bytes [from, to) of the object's data.
func (t *Tail) readData(ctx context.Context, store objstore.Store, l Layout, from, to int64) ([]byte, error) {
	if t.Data != nil {
		return t.Data[from:to], nil
	}
	key := l.Tail(t.Series, t.Number)
	body, err := store.Get(ctx, key, t.HeadBytes+from, to-from)
	if err != nil {
		return nil, fmt.Errorf("read tail %s/%d: %w", t.Series, t.Number, err)
	}
	if int64(len(body)) != to-from {
		return nil, fmt.Errorf("read %s: %w: its data is cut short", key, ErrCorrupt)
	}
	return body, nil
}
