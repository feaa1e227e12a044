package remote

import (
	"context"
	"maps"

	"tidewater/internal/limit/parallel"
	"tidewater/tiering/manifest"
)

const (
	// aheadObjectsMax limits the tail objects that are read at a time.
	aheadObjectsMax = 64
	// fullTailBytes is about the size of a full tail object. A writer starts further objects together
	// with a full one.
	fullTailBytes = 8 << 20
	// unwantedBytesMin is the least that a separate request for the head must save.
	unwantedBytesMin = 256 << 10
)

// tailsAhead holds the tail objects that a TailReader has read ahead. One request after the other
// would not keep up with a busy broker, and would take minutes for the backlog of a quiet one.
//
// It holds only objects that it got, and these never change. For all others the reader gets the
// store's own answer, so a failure here cannot end a log early.
type tailsAhead struct {
	atOnce   parallel.Func // nil: nothing is read ahead
	bytesMax int64
	want     func(*manifest.Extent) bool
	objects  map[uint64]fetchedTail // by number

	// The rest describes the recent objects, and so predicts the next ones.

	// streak counts the objects since a request found none.
	streak int
	// headBytes and dataBytes are those of the last object.
	headBytes, dataBytes int64
	// wantedBytes and unwantedBytes are moving averages for one object.
	wantedBytes, unwantedBytes int64
}

// fetchedTail is an object with the data of its wanted extents, by their indexes.
type fetchedTail struct {
	*manifest.Tail
	data [][]byte
}

// ReadAhead lets the reader request several objects at a time, with about bytesMax bytes. Following
// a series of small objects costs no more requests. If atOnce is nil, nothing is read ahead.
func (r *TailReader) ReadAhead(atOnce parallel.Func, bytesMax int64) {
	r.ahead.atOnce, r.ahead.bytesMax = atOnce, bytesMax
}

// Select limits Data to the extents that want accepts. If these are a small part of the objects,
// the reader uses range requests, and the results of Next have no data of their own. want must be
// safe for concurrent use. Call Select again when want begins to accept other partitions.
func (r *TailReader) Select(want func(*manifest.Extent) bool) {
	r.ahead.want = want
	clear(r.ahead.objects)
}

// Data returns the unverified data of extent i of the object that Next has just returned. It is nil
// if the extent has none, or is not selected.
func (r *TailReader) Data(i int) []byte { return r.data[i] }

// Ready reports whether Next has its object in memory, and makes no request.
func (r *TailReader) Ready() bool { return r.ahead.objects[r.next].Tail != nil }

// read returns object n.
func (r *TailReader) read(ctx context.Context, n uint64) (*manifest.Tail, error) {
	a := &r.ahead
	// The reader may have skipped objects that were read ahead and deleted since.
	maps.DeleteFunc(a.objects, func(k uint64, _ fetchedTail) bool { return k < n })
	if a.objects[n].Tail == nil {
		if err := r.fetchAll(ctx, r.window(n)); err != nil {
			return nil, err
		}
	}
	t := a.objects[n]
	delete(a.objects, n)
	r.data = t.data
	return t.Tail, nil
}

// window returns the numbers to request together, beginning with n.
func (r *TailReader) window(n uint64) []uint64 {
	a, numbers := &r.ahead, []uint64{n}
	if a.atOnce == nil || a.streak == 0 {
		return numbers // at the end of the series, a poll is one request
	}
	// Beyond the list, the reader has to guess which objects exist. After small objects it guesses as
	// many as it has just found.
	guesses := a.streak
	if len(r.listed) > 0 {
		guesses = 0
	} else if a.dataBytes >= fullTailBytes/2 {
		guesses = aheadObjectsMax
	}
	room := a.bytesMax
	for i := range aheadObjectsMax {
		k := n + uint64(i)
		if i < len(r.listed) && r.listed[i].Number == k {
			room -= r.listed[i].Bytes
		} else {
			room, guesses = room-fullTailBytes, guesses-1
		}
		if room < 0 || guesses < 0 {
			break
		}
		if k > n && a.objects[k].Tail == nil {
			numbers = append(numbers, k)
		}
	}
	return numbers
}

// fetchAll requests objects at the same time, and keeps those that it gets. It returns the error of
// the first number.
func (r *TailReader) fetchAll(ctx context.Context, numbers []uint64) error {
	a := &r.ahead
	found, errs := make([]fetchedTail, len(numbers)), make([]error, len(numbers))
	if len(numbers) == 1 {
		found[0], errs[0] = r.fetch(ctx, numbers[0])
	} else if err := a.atOnce(ctx, len(numbers), func(ctx context.Context, i int) error {
		found[i], errs[i] = r.fetch(ctx, numbers[i])
		return nil
	}); err != nil {
		return err
	}
	if a.streak += len(numbers); len(r.listed) > 0 {
		a.streak = 1 // a long backlog says nothing about what follows it
	}
	for i, t := range found {
		if errs[i] != nil {
			a.streak = 0
			continue
		}
		a.objects[t.Number], a.headBytes, a.dataBytes = t, t.HeadBytes, t.DataBytes
		wanted := int64(0)
		for _, data := range t.data {
			wanted += int64(len(data))
		}
		const weight = 8 // about the objects of one second
		a.wantedBytes += (wanted - a.wantedBytes) / weight
		a.unwantedBytes += (t.DataBytes - wanted - a.unwantedBytes) / weight
	}
	return errs[0]
}

// fetch requests one object. It changes nothing in r.
func (r *TailReader) fetch(ctx context.Context, n uint64) (t fetchedTail, err error) {
	a := &r.ahead
	if a.unwantedBytes > max(a.wantedBytes/2, unwantedBytesMin) {
		t.Tail, err = manifest.ReadTailHead(ctx, r.store, r.layout, r.series, n, a.headBytes)
	} else {
		t.Tail, err = manifest.ReadTail(ctx, r.store, r.layout, r.series, n)
	}
	if err == nil {
		t.data, err = t.ReadExtents(ctx, r.store, r.layout, a.want)
	}
	return t, err
}
