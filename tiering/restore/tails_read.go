package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

const (
	// looksMax is how often a tail object may be listed but not found, before that is an error.
	looksMax = 4
	// listsMax is how often a running source may delete its newest listed object before it is read.
	listsMax = 16
	// wholeBytesMax is the size up to which one request reads a tail object with all its batches.
	wholeBytesMax = 256 << 10
	// decodedHeadBytes is about the memory for the decoded head of a large object.
	decodedHeadBytes = 2 << 20
)

// withoutTail tells the operator what to do about a tail object that cannot be read at all.
const withoutTail = "if it stays so, delete the object to restore without it: each log that needs it then ends before it"

// tailObject is a listed tail object.
type tailObject struct {
	manifest.TailObject
	series manifest.Series
	// age is how many objects that count follow it in the list. It is -1 beyond the end of the series.
	age     int
	created int64 // by its broker's clock, in ms since the Unix epoch
	deleted bool  // after the list
}

func (t *tails) key(object uint32) string {
	return t.layout.Tail(t.objects[object].series, t.objects[object].Number)
}

// read reads all tail objects that still exist. The caller must read manifests afterwards: they
// then cover the objects that a running source has deleted meanwhile.
func (t *tails) read(ctx context.Context) error {
	series, err := manifest.ListSeries(ctx, t.cfg.Store, t.layout)
	if err != nil {
		return err
	}
	t.ran = len(series) > 0
	from := make([]uint64, len(series))
	for range listsMax {
		first := len(t.objects)
		if err = t.list(ctx, series, from); err == nil {
			err = t.readFrom(ctx, first)
		}
		if errors.Is(err, manifest.ErrCorrupt) {
			return fmt.Errorf("restore: %w; %s", err, withoutTail)
		}
		if err != nil {
			return fmt.Errorf("restore: %w", err)
		}
		// The newest object of a series names the open transactions. If that is gone, read its successors.
		series, from = nil, nil
		for _, o := range t.objects[first:] {
			if o.age == 0 && o.deleted {
				series, from = append(series, o.series), append(from, o.Number+1)
			}
		}
		if len(series) == 0 {
			return nil
		}
	}
	return fmt.Errorf("restore: the tail objects of series %s vanish while they are read: %w", series[0], objstore.ErrUnavailable)
}

// list appends the objects of some series to t.objects. from has the first number of each.
func (t *tails) list(ctx context.Context, series []manifest.Series, from []uint64) error {
	lists := make([]manifest.TailList, len(series))
	if err := t.cfg.Each(ctx, len(series), func(ctx context.Context, i int) (err error) {
		if lists[i], err = manifest.ListTails(ctx, t.cfg.Store, t.layout, series[i], from[i]); err != nil {
			return err
		}
		return lists[i].FindUnlisted(ctx, t.cfg.Store, t.layout, series[i])
	}); err != nil {
		return err
	}
	for i, list := range lists {
		for n, o := range slices.Concat(list.Objects, list.Beyond) {
			t.objects = append(t.objects, tailObject{TailObject: o, series: series[i], age: max(len(list.Objects)-1-n, -1)})
		}
	}
	return nil
}

// readFrom reads the objects from an index on, the newest of all series first.
func (t *tails) readFrom(ctx context.Context, first int) error {
	order := make([]uint32, len(t.objects)-first)
	for i := range order {
		order[i] = uint32(first + i)
	}
	slices.SortStableFunc(order, func(a, b uint32) int { return cmp.Compare(t.objects[a].age, t.objects[b].age) })
	count := t.cfg.Counter("reading tail objects", len(order))
	return t.cfg.Each(ctx, len(order), func(ctx context.Context, i int) error {
		defer count()
		return t.readListed(ctx, order[i])
	})
}

// readListed reads an object, unless it was deleted after the list.
func (t *tails) readListed(ctx context.Context, object uint32) error {
	o, key := &t.objects[object], t.key(object)
	for range looksMax {
		err := t.readObject(ctx, object)
		if o.age < 0 && IsDamage(err) {
			return nil // only the report would have used it
		}
		if !errors.Is(err, objstore.ErrNotFound) {
			return err
		}
		// Its broker, which may still run, deletes an object that segments cover. But if lists name the
		// object again and again, the store contradicts itself: do not end a log there.
		page, err := t.cfg.Store.List(ctx, t.layout.TailPrefix(o.series), t.layout.Tail(o.series, o.Number-1), 1)
		if err != nil {
			return err
		}
		if o.deleted = len(page.Objects) == 0 || page.Objects[0].Key != key; o.deleted {
			return nil
		}
	}
	return fmt.Errorf("the bucket lists %s and does not find it: %w", key, objstore.ErrUnavailable)
}

// readObject adds the extents of an object, and copies the wanted batches to the scratch space.
func (t *tails) readObject(ctx context.Context, object uint32) error {
	o := &t.objects[object]
	release, err := t.cfg.Work.reserve(ctx, o.Bytes+min(2*o.Bytes, decodedHeadBytes))
	if err != nil {
		return err
	}
	defer release()
	guess := t.headBytes.Load()
	if o.Bytes <= wholeBytesMax {
		guess = o.Bytes + 1
	}
	head, err := manifest.ReadTailHead(ctx, t.cfg.Store, t.layout, o.series, o.Number, guess)
	if err != nil {
		return err
	}
	t.headBytes.Store(head.HeadBytes)
	if o.created = head.Created; o.age < 0 {
		t.addBeyond(head)
		return nil
	}
	wanted := t.wanted(head)
	data, err := head.ReadExtents(ctx, t.cfg.Store, t.layout, func(x *manifest.Extent) bool { return wanted[x] })
	if err != nil {
		return err
	}
	scratch, err := t.cfg.Work.writeAll(data)
	if err != nil {
		return err
	}
	return t.add(object, head, scratch)
}
