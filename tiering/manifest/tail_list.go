package manifest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/internal/objstore"
)

// Where a series ends. A writer uploads several objects at a time, so they appear out of order, and
// a crash can leave a gap in their numbers:
//
//	number       1  2  3  4  5  6  7  8  9
//	in bucket    .  .  ■  .  ■  ■  .  ■  ■
//	Confirmed          2     4  4     6  6
//	             └──┘     ▲        ▲  └──┘
//	           retired   Lost     End  Beyond
//
// A missing number is retired if a tail manifest says so. It is lost if a later object says that
// the store had confirmed it. Otherwise its upload is in flight or has died, and the series ends
// before it. The writer has confirmed nothing from there on, so no table or cut relies on it.
//
// A tail manifest must never retire the number at which a series ends: the objects beyond that end
// would count again.

// TailObject is a tail object that the bucket has.
type TailObject struct {
	Number uint64
	Bytes  int64
}

// TailRange is the numbers [First, End) of a series.
type TailRange struct{ First, End uint64 }

// TailList is the state of a series in the bucket. Its lists are in ascending order.
type TailList struct {
	// Objects are those that count. They include retired ones that still exist.
	Objects []TailObject
	// End is the number before which the series ends, so far.
	End uint64
	// Beyond are the objects after End. They do not count while object End is missing.
	Beyond []TailObject
	// Lost are the numbers below End that are missing although they are not retired.
	Lost []TailRange
	// ManifestDamage is not nil if the tail manifest was needed and is corrupt. All numbers before
	// the first object then count as retired.
	ManifestDamage error
}

// ListTails lists the objects of a series from a number on, and decides where the series ends. If
// from is 0, it begins at TailsFrom. Without a missing number it makes no request but the lists.
func ListTails(ctx context.Context, store objstore.Store, l Layout, s Series, from uint64) (list TailList, err error) {
	if from == 0 {
		if from, err = TailsFrom(ctx, store, l, s); err != nil {
			return list, err
		}
	}
	list.End = max(from, 1)
	err = eachNumbered(ctx, store, l.TailPrefix(s), from, func(n uint64, o objstore.Info) {
		if n >= list.End {
			list.Beyond = append(list.Beyond, TailObject{n, o.Size})
		}
	})
	if list.advance(0); err != nil || len(list.Beyond) == 0 {
		return list, err
	}
	// An object is retired before it is deleted, so the tail manifest is read after the list.
	firstLive, err := FirstLiveTail(ctx, store, l, s)
	if errors.Is(err, ErrCorrupt) {
		if list.ManifestDamage, err = err, nil; len(list.Objects) == 0 {
			firstLive = list.Beyond[0].Number
		}
	}
	if list.advance(firstLive); err != nil || len(list.Beyond) == 0 {
		return list, err
	}
	err = list.crossGaps(ctx, store, l, s)
	return list, err
}

// advance moves End over the listed objects that follow it, and over the numbers below firstLive.
func (list *TailList) advance(firstLive uint64) {
	for len(list.Beyond) > 0 && list.Beyond[0].Number <= max(list.End, firstLive) {
		o := list.Beyond[0]
		list.Objects, list.End, list.Beyond = append(list.Objects, o), o.Number+1, list.Beyond[1:]
	}
	list.End = max(list.End, firstLive)
}

// crossGaps moves End over the numbers that the list lacked, if they exist or are lost.
func (list *TailList) crossGaps(ctx context.Context, store objstore.Store, l Layout, s Series) error {
	confirmed, err := confirmedBy(ctx, store, l, s, list.Beyond)
	if err != nil {
		return err
	}
	for ; len(list.Beyond) > 0; list.advance(0) {
		// A list is no snapshot: the object may have appeared after the list had passed its key. This
		// request follows the proof of the confirmation, so its answer is final.
		n := list.End
		switch o, err := store.Head(ctx, l.Tail(s, n)); {
		case err == nil:
			list.Objects, list.End = append(list.Objects, TailObject{n, o.Size}), n+1
		case !errors.Is(err, objstore.ErrNotFound):
			return fmt.Errorf("find tail %s/%d: %w", s, n, err)
		case n > confirmed:
			return nil
		default:
			list.lose(min(confirmed+1, list.Beyond[0].Number))
		}
	}
	return nil
}

// lose records that object End is lost, and moves End. After a whole window of lost objects it
// trusts the list, which lacks all numbers below limit. That bounds the requests for one gap.
func (list *TailList) lose(limit uint64) {
	if n := len(list.Lost); n == 0 || list.Lost[n-1].End != list.End {
		list.Lost = append(list.Lost, TailRange{First: list.End})
	}
	lost := &list.Lost[len(list.Lost)-1]
	if list.End++; list.End-lost.First >= TailWindow {
		list.End = limit
	}
	lost.End = list.End
}

// confirmedBy returns the highest number whose confirmation some objects prove. Tail.Confirmed
// never falls along a series, so the newest readable object decides.
func confirmedBy(ctx context.Context, store objstore.Store, l Layout, s Series, objects []TailObject) (uint64, error) {
	// Even an unreadable object proves that its writer was allowed to start it.
	confirmed := max(objects[len(objects)-1].Number, TailWindow) - TailWindow
	for _, o := range slices.Backward(objects) {
		if o.Number <= confirmed {
			break
		}
		t, err := ReadTailHead(ctx, store, l, s, o.Number, 0)
		if err == nil {
			return max(confirmed, t.Confirmed), nil
		}
		if !errors.Is(err, objstore.ErrNotFound) && !errors.Is(err, ErrCorrupt) {
			return 0, err
		}
	}
	return confirmed, nil
}

// FindUnlisted asks for the objects from End on by their numbers, and adds those that exist. It is
// for a caller that does not look again: a late list lacks the newest objects.
func (list *TailList) FindUnlisted(ctx context.Context, store objstore.Store, l Layout, s Series) error {
	var began time.Time
	for {
		o, err := store.Head(ctx, l.Tail(s, list.End))
		if errors.Is(err, objstore.ErrNotFound) {
			return nil
		}
		if err != nil {
			return fmt.Errorf("find tail %s/%d: %w", s, list.End, err)
		}
		list.Objects, list.End = append(list.Objects, TailObject{list.End, o.Size}), list.End+1
		list.advance(0)
		if began.IsZero() {
			if began, err = store.Now(ctx); err != nil {
				return err
			}
		}
		// The writer still runs, and may be faster than this loop. The store's clock counts whole seconds.
		if o.LastModified.After(began.Add(time.Second)) {
			return nil
		}
	}
}
