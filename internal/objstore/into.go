package objstore

import (
	"context"
	"fmt"
	"io"
)

// arrivalBytes is the most that GetInto reads from the network before it reports progress. It fits
// the second-level cache of a processor.
const arrivalBytes = 256 << 10

// destination is the memory for one ranged read. It travels in the context, so that a Store that
// wraps another one needs no second method, and GetInto cannot bypass its Get.
type destination struct {
	key     string
	offset  int64
	p       []byte
	arrived func(n int)
}

type destinationKey struct{}

// GetInto is s.Get for len(p) bytes into p, which saves an allocation. It returns the number of
// bytes, which is smaller than len(p) only at the end of the object. After an error, the content of
// p is undefined. s must not keep what its Get returns, as a cache would.
//
// GetInto may call arrived when the first n bytes of p are in place, so that the caller can check
// them while the processor's cache has them. These bytes change again only after a call with 0,
// which announces another attempt.
func GetInto(ctx context.Context, s Store, key string, offset int64, p []byte, arrived func(n int)) (int, error) {
	ctx = context.WithValue(ctx, destinationKey{}, &destination{key, offset, p, arrived})
	body, err := s.Get(ctx, key, offset, int64(len(p)))
	switch {
	case err != nil:
		return 0, err
	case len(body) > len(p):
		return 0, fmt.Errorf("get object %s: the store returns %d bytes instead of %d", key, len(body), len(p))
	case len(body) > 0 && &body[0] != &p[0]:
		// The store has used memory of its own.
		arrived(0)
		copy(p, body)
	}
	return len(body), nil
}

// claim returns the destination for the result of a Get, nil if there is none. A wrapper may read
// other objects with the same context, so only the range that GetInto requested gets it.
func claim(ctx context.Context, key string, offset, size int64) *destination {
	d, ok := ctx.Value(destinationKey{}).(*destination)
	if !ok || d.key != key || d.offset != offset || size > int64(len(d.p)) {
		return nil
	}
	d.arrived(0)
	return d
}

// bodyBuffer returns size bytes with undefined content for the result of a Get.
func bodyBuffer(ctx context.Context, key string, offset, size int64) []byte {
	if d := claim(ctx, key, offset, size); d != nil {
		return d.p[:size:size]
	}
	return make([]byte, size)
}

// read fills the first size bytes from body.
func (d *destination) read(body io.Reader, size int) ([]byte, error) {
	for at := 0; at < size; {
		n, err := io.ReadFull(body, d.p[at:min(at+arrivalBytes, size)])
		if err != nil {
			return nil, err
		}
		at += n
		d.arrived(at)
	}
	return d.p[:size:size], nil
}
