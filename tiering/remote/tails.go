package remote

import (
	"context"
	"errors"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// TailReader follows the tail objects of a series. It returns them in order, and waits where
// manifest.ListTails ends the series. It has one caller at a time.
type TailReader struct {
	store  objstore.Store
	layout manifest.Layout
	series manifest.Series
	next   uint64 // the next number; 0: not known yet
	bad    uint64 // how many objects, from the next one on, were found to be corrupt
	quiet  time.Time
	gap    bool // see Gap
	now    func() time.Time

	// listed are the objects from the next one on that count by the last list.
	listed []manifest.TailObject
	// beyond is the first object that this list has shown beyond the end of the series, 0 for none.
	beyond uint64
	// silences counts the periods of quietMax since the last object.
	silences int
	data     [][]byte // see Data
	ahead    tailsAhead
}

// NewTailReader returns a reader that begins at the oldest object that is not due for deletion.
func NewTailReader(store objstore.Store, l manifest.Layout, s manifest.Series, now func() time.Time) *TailReader {
	return &TailReader{store: store, layout: l, series: s, now: now,
		ahead: tailsAhead{objects: map[uint64]fetchedTail{}, want: func(*manifest.Extent) bool { return true }}}
}

// Series returns the series that it follows.
func (r *TailReader) Series() manifest.Series { return r.series }

// Back rewinds the reader: Next returns object n again, or the oldest one after it that still
// exists.
func (r *TailReader) Back(n uint64) {
	r.next, r.bad, r.listed, r.beyond = min(r.next, n), 0, nil, 0
	clear(r.ahead.objects)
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
// series was silent for long, it checks whether the next object was deleted or lost.
//
// For a corrupt object, Next returns an error once. A later call skips the object if one after it
// can be read. Otherwise the store may return such errors for everything.
func (r *TailReader) Next(ctx context.Context) (*manifest.Tail, error) {
	r.data = nil
	if err := r.Start(ctx); err != nil {
		return nil, err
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
	r.next, r.bad, r.silences = t.Number+1, 0, 0
	for len(r.listed) > 0 && r.listed[0].Number < r.next {
		r.listed = r.listed[1:]
	}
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

// Start lists the series to find its oldest object, unless the reader knows its position. Next does
// that, too. A caller that starts first knows of a Gap before it reads manifests.
func (r *TailReader) Start(ctx context.Context) (err error) {
	if r.next == 0 {
		_, err = r.seek(ctx)
	}
	return err
}

// seek moves to the first object that counts, from the next number on. If there is none, it moves
// to the end of the series, and returns false.
func (r *TailReader) seek(ctx context.Context) (found bool, _ error) {
	list, err := manifest.ListTails(ctx, r.store, r.layout, r.series, r.next)
	if err != nil {
		return false, err
	}
	next := list.End
	if len(list.Objects) > 0 {
		next = list.Objects[0].Number
	}
	// Numbers begin at 1, so a new reader (next is 0) that finds object 1 has missed nothing.
	r.gap = r.gap || next > max(r.next, 1)
	r.next, r.listed, r.beyond, r.quiet = next, list.Objects, 0, r.now()
	if len(list.Beyond) > 0 && len(list.Objects) == 0 {
		r.beyond = list.Beyond[0].Number
	}
	return len(list.Objects) > 0, nil
}

// silencesPerList is how many periods of quietMax lie between two lists of a series that has
// probably ended: ten minutes.
const silencesPerList = 40

// silent is called if the next number does not exist. It reports whether a later one counts.
func (r *TailReader) silent(ctx context.Context) (found bool, err error) {
	if len(r.listed) > 0 {
		return r.seek(ctx) // the series is known to continue
	}
	if r.now().Sub(r.quiet) < quietMax {
		return false, nil
	}
	// After a failed check, the next call checks again. It must not report the end of the series.
	defer func() {
		if err == nil {
			r.quiet, r.silences = r.now(), r.silences+1
		}
	}()
	// Objects are deleted oldest first. While a neighbor of the next one exists, the next one is most
	// likely not written yet, or the gap of a crash. Only a list shows that the bucket has lost it. A
	// list costs as much as a dozen reads, so after the first two it is rare.
	neighbor := max(r.next-1, r.beyond)
	if neighbor > 0 && r.silences >= 2 && r.silences%silencesPerList != 0 {
		if _, err := r.store.Head(ctx, r.layout.Tail(r.series, neighbor)); !errors.Is(err, objstore.ErrNotFound) {
			return false, err
		}
	}
	return r.seek(ctx)
}
