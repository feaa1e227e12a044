package remote

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// TailReader follows the tail objects of a series. It has one caller at a time.
type TailReader struct {
	store  objstore.Store
	layout manifest.Layout
	series manifest.Series
	next   uint64 // the next number; 0: not known yet
	bad    uint64 // how many objects, from the next one on, were found to be corrupt
	quiet  time.Time
	gap    bool // see Gap
	now    func() time.Time

	listedLast uint64 // the highest number that a list has shown
	ahead      tailsAhead
}

// NewTailReader returns a reader that begins at the oldest object that is not due for deletion.
func NewTailReader(store objstore.Store, l manifest.Layout, s manifest.Series, now func() time.Time) *TailReader {
	return &TailReader{store: store, layout: l, series: s, now: now}
}

// Series returns the series that it follows.
func (r *TailReader) Series() manifest.Series { return r.series }

// Back rewinds the reader: Next returns object n again, or the oldest one after it that still
// exists.
func (r *TailReader) Back(n uint64) {
	r.next, r.bad = min(r.next, n), 0
	r.quiet = time.Time{} // it may have been deleted: a 404 does not mean that it is still to come
}

// Gap reports whether objects were skipped since the last call, because they had been deleted or
// were corrupt. Their contents are unknown.
func (r *TailReader) Gap() bool {
	gap := r.gap
	r.gap = false
	return gap
}

// quietMax is how long a series may have no new object before the reader checks whether it fell
// behind. A live series gets an object at least every 10 s.
const quietMax = 15 * time.Second

// Next returns the next object, nil if there is none yet. Usually it makes one request. Only if a
// series was silent for long, it checks whether the last object still exists, and if not, lists the
// series.
//
// For a corrupt object, Next returns an error once. A later call skips the object if one after it
// can be read. Otherwise the store may return such errors for everything.
func (r *TailReader) Next(ctx context.Context) (*manifest.Tail, error) {
	if r.next == 0 {
		// The first call has to list the series to find its start.
		if found, err := r.seek(ctx); err != nil || !found {
			return nil, err
		}
	}
	t, err := r.read(ctx, r.next)
	if errors.Is(err, objstore.ErrNotFound) {
		// The object is either not written yet or already deleted. silent distinguishes the two.
		r.bad = 0
		if found, err := r.silent(ctx); err != nil || !found {
			return nil, err
		}
		// The next object was deleted before it was read, and there are newer ones. So this is not the end.
		if t, err = r.read(ctx, r.next); errors.Is(err, objstore.ErrNotFound) {
			return nil, nil
		}
	}
	if errors.Is(err, manifest.ErrCorrupt) {
		t, err = r.behind(ctx, err)
	}
	if t == nil {
		return nil, err
	}
	// A higher number than expected means that behind has skipped corrupt objects.
	r.gap = r.gap || t.Number > r.next
	r.next, r.bad = t.Number+1, 0
	r.quiet = r.now()
	return t, nil
}

// behind looks for an object after the corrupt ones, the first of which is the next one. It returns
// nil without an error if there is none.
func (r *TailReader) behind(ctx context.Context, err error) (t *manifest.Tail, _ error) {
	// The first time, report the error and skip nothing. Later calls try the object after those that
	// are known to be corrupt.
	if r.bad > 0 {
		t, err = r.read(ctx, r.next+r.bad)
	}
	switch {
	case errors.Is(err, objstore.ErrNotFound):
		return nil, nil
	case errors.Is(err, manifest.ErrCorrupt):
		r.bad++
	}
	return t, err
}

func (r *TailReader) read(ctx context.Context, n uint64) (*manifest.Tail, error) {
	key := r.layout.Tail(r.series, n)
	body, err := r.get(ctx, n)
	if err != nil {
		return nil, fmt.Errorf("read tail %s/%d: %w", r.series, n, err)
	}
	t, err := manifest.DecodeTail(body)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", key, err)
	}
	if t.Series != r.series || t.Number != n || t.Header.Incarnation != r.layout.Incarnation {
		return nil, fmt.Errorf("read %s: %w: it says %s/%d of incarnation %d", key, manifest.ErrCorrupt, t.Series, t.Number, t.Header.Incarnation)
	}
	return t, nil
}

// Listed lists the series to find the next existing object, because the one that Next requests may
// have been deleted. It returns the object's key, empty if there is none. Next then continues with
// that object.
func (r *TailReader) Listed(ctx context.Context) (key string, err error) {
	found, err := r.seek(ctx)
	if err != nil || !found {
		return "", err
	}
	return r.layout.Tail(r.series, r.next), nil
}

// seek moves to the lowest number in the list, from the next one on. It returns false if there is
// none.
func (r *TailReader) seek(ctx context.Context) (found bool, err error) {
	// A bucket that refuses deletes has all objects since the series began. Skip the retired ones.
	from := r.next
	if from == 0 {
		if from, err = manifest.TailsFrom(ctx, r.store, r.layout, r.series); err != nil {
			return false, err
		}
	}
	numbers, err := manifest.Numbers(ctx, r.store, r.layout.TailPrefix(r.series), from)
	if err != nil {
		return false, err
	}
	r.quiet = r.now()
	for _, n := range numbers {
		if n >= r.next {
			r.listedLast = numbers[len(numbers)-1]
			// Numbers begin at 1, so a new reader (next is 0) that finds object 1 has missed nothing.
			r.gap = r.gap || n > max(r.next, 1)
			r.next = n
			r.quiet = time.Time{} // the oldest one is deleted next, maybe before it is read
			return true, nil
		}
	}
	return false, nil
}

// silent is called if the next number does not exist. It reports whether a later one does.
func (r *TailReader) silent(ctx context.Context) (found bool, err error) {
	if r.now().Sub(r.quiet) < quietMax {
		return false, nil
	}
	r.quiet = r.now()
	// Objects are deleted oldest first. If the previous object still exists, the next one is not
	// written yet, and no listing is needed.
	if r.next > 1 {
		_, err := r.store.Head(ctx, r.layout.Tail(r.series, r.next-1))
		if err == nil || !errors.Is(err, objstore.ErrNotFound) {
			return false, err
		}
	}
	return r.seek(ctx)
}
