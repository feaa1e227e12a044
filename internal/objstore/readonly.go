package objstore

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"
)

// ErrReadLimit means that a ReadOnly store has used up its limit of bytes.
var ErrReadLimit = errors.New("limit of bytes read from the bucket is reached")

// ReadOnly is a Store that reads another one, counts what it reads, and refuses every write with
// ErrDenied.
type ReadOnly struct {
	base     reader
	bytesMax int64

	bytes, requests, writes atomic.Int64
	limited                 atomic.Bool
}

var _ Store = (*ReadOnly)(nil)

// NewReadOnly returns a store that reads at most bytesMax bytes of objects from base; 0 is no
// limit. The size of a whole object is not known before it is read, so each such request that is
// under way can pass the limit by its object.
func NewReadOnly(base Store, bytesMax int64) *ReadOnly {
	return &ReadOnly{base: base, bytesMax: bytesMax}
}

// Usage is what a ReadOnly store was asked so far.
type Usage struct {
	// Bytes of objects were read in Requests, which include lists.
	Bytes, Requests int64
	// Writes were refused.
	Writes int64
	// Limited is true if a read was refused with ErrReadLimit.
	Limited bool
}

// Usage returns the counts so far.
func (r *ReadOnly) Usage() Usage {
	return Usage{Bytes: r.bytes.Load(), Requests: r.requests.Load(), Writes: r.writes.Load(), Limited: r.limited.Load()}
}

// Get implements Store.
func (r *ReadOnly) Get(ctx context.Context, key string, offset, length int64) ([]byte, error) {
	// Reserve the bytes first, so that concurrent requests cannot pass the limit together.
	reserved := max(length, 1)
	if total := r.bytes.Add(reserved); r.bytesMax > 0 && total > r.bytesMax {
		r.bytes.Add(-reserved)
		r.limited.Store(true)
		return nil, fmt.Errorf("get object %s: %w", key, ErrReadLimit)
	}
	r.requests.Add(1)
	body, err := r.base.Get(ctx, key, offset, length)
	r.bytes.Add(int64(len(body)) - reserved)
	return body, err
}

// Head implements Store.
func (r *ReadOnly) Head(ctx context.Context, key string) (Info, error) {
	r.requests.Add(1)
	return r.base.Head(ctx, key)
}

// List implements Store.
func (r *ReadOnly) List(ctx context.Context, prefix, after string, max int) (Page, error) {
	r.requests.Add(1)
	return r.base.List(ctx, prefix, after, max)
}

// Now implements Store.
func (r *ReadOnly) Now(ctx context.Context) (time.Time, error) { return r.base.Now(ctx) }

// Put implements Store. It fails.
func (r *ReadOnly) Put(_ context.Context, key string, _ []byte) error { return r.refuse(key) }

// PutIfAbsent implements Store. It fails.
func (r *ReadOnly) PutIfAbsent(_ context.Context, key string, _ []byte) error { return r.refuse(key) }

// PutStreamIfAbsent implements Store. It fails.
func (r *ReadOnly) PutStreamIfAbsent(_ context.Context, key string, _ Stream) error {
	return r.refuse(key)
}

// Delete implements Store. It fails.
func (r *ReadOnly) Delete(_ context.Context, keys ...string) error {
	return r.refuse(fmt.Sprint(keys))
}

func (r *ReadOnly) refuse(key string) error {
	r.writes.Add(1)
	return fmt.Errorf("change object %s: %w: the bucket is only read here", key, ErrDenied)
}
