package remote

import (
	"context"
	"maps"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
)

// aheadObjectsMax limits the tail objects that are read ahead at a time.
const aheadObjectsMax = 64

// tailsAhead holds the tail objects that a TailReader has read ahead. A broker with a slow
// partition, or with many quiet ones, keeps thousands of objects. One request after the other would
// take minutes.
//
// It holds only objects that it got, and these never change. For all others the reader gets the
// store's own answer, so a failure here cannot end a log early.
type tailsAhead struct {
	atOnce   parallel.Func // nil: nothing is read ahead
	bytesMax int64
	bodies   map[string][]byte // by key
}

// ReadAhead lets the reader request several objects at a time, with at most bytesMax bytes. It does
// so only for objects that it has seen in a list, so following a live series costs no more
// requests. If atOnce is nil, ReadAhead has no effect.
func (r *TailReader) ReadAhead(atOnce parallel.Func, bytesMax int64) {
	r.ahead = tailsAhead{atOnce: atOnce, bytesMax: bytesMax}
}

// Ready reports whether Next has its object in memory, and makes no request.
func (r *TailReader) Ready() bool { return r.ahead.bodies[r.layout.Tail(r.series, r.next)] != nil }

// get returns the bytes of object n.
func (r *TailReader) get(ctx context.Context, n uint64) ([]byte, error) {
	key := r.layout.Tail(r.series, n)
	if body := r.ahead.bodies[key]; body != nil {
		delete(r.ahead.bodies, key)
		return body, nil
	}
	// The reader may have skipped objects that were read ahead and deleted since.
	maps.DeleteFunc(r.ahead.bodies, func(k string, _ []byte) bool { return k < key })
	body, err := r.store.Get(ctx, key, 0, -1)
	if err == nil && r.ahead.atOnce != nil && n < r.listedLast && len(r.ahead.bodies) == 0 {
		r.ahead.readAfter(ctx, r.store, r.layout.TailPrefix(r.series), key)
	}
	return body, err
}

// readAfter reads the objects that follow a key under a prefix.
func (a *tailsAhead) readAfter(ctx context.Context, store objstore.Store, prefix, key string) {
	page, err := store.List(ctx, prefix, key, aheadObjectsMax)
	if err != nil {
		return
	}
	var keys []string
	var bytes int64
	for _, o := range page.Objects {
		// Tail objects have keys of one length. Other keys belong to manifests of the series.
		if bytes += o.Size; bytes <= a.bytesMax && len(o.Key) == len(key) {
			keys = append(keys, o.Key)
		}
	}
	bodies := make([][]byte, len(keys))
	_ = a.atOnce(ctx, len(keys), func(ctx context.Context, i int) error {
		if body, err := store.Get(ctx, keys[i], 0, -1); err == nil {
			bodies[i] = body
		}
		return nil
	})
	a.bodies = map[string][]byte{}
	for i, body := range bodies {
		if body != nil {
			a.bodies[keys[i]] = body
		}
	}
}
