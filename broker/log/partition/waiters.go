package partition

import (
	"slices"
	"sort"

	"tidewater/internal/limit/shrink"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// stage is how far an entry has come. The last stage has the smallest number. A waiter is answered
// at its own stage or, if that was skipped, at a later one.
type stage uint8

const (
	stageCommit            stage = iota // committed, and on this disk
	stageCommittedByOthers              // committed: on the disks of a majority
	stageReplicated                     // in the memory of a majority
)

// waiter is answered when the entry (index, term) has reached a stage. If this replica cannot tell
// that any more, done gets the reason.
type waiter struct {
	index record.Index
	term  uint64
	stage stage
	done  func(error)
}

// waiters are ordered by Index. Several may wait for one entry.
type waiters []waiter

func (w *waiters) add(x waiter) {
	i := sort.Search(len(*w), func(i int) bool { return (*w)[i].index > x.index })
	*w = append(*w, waiter{})
	copy((*w)[i+1:], (*w)[i:])
	(*w)[i] = x
}

// upTo removes and returns the waiters for entries up to last that are answered at stage s.
func (w *waiters) upTo(last record.Index, s stage) []waiter {
	n := sort.Search(len(*w), func(i int) bool { return (*w)[i].index > last })
	if !slices.ContainsFunc((*w)[:n], func(x waiter) bool { return x.stage < s }) {
		// The usual case: all of them are answered, so no list has to be copied.
		out := (*w)[:n:n]
		if *w = (*w)[n:]; len(*w) == 0 {
			*w = nil // the array would keep the answered requests
		}
		return out
	}
	var out, rest []waiter
	for i, x := range *w {
		if i < n && x.stage >= s {
			out = append(out, x)
		} else {
			rest = append(rest, x)
		}
	}
	*w = rest
	return out
}

// above removes and returns the waiters for entries above last.
func (w *waiters) above(last record.Index) []waiter {
	n := sort.Search(len(*w), func(i int) bool { return (*w)[i].index > last })
	out := (*w)[n:]
	*w = (*w)[:n:n]
	return out
}

// answer calls each waiter's done with err.
func answer(ws []waiter, err error) {
	for _, w := range ws {
		w.done(err)
	}
}

// watcher is called once when readers of an isolation level can read beyond the offset after.
type watcher struct {
	iso   logio.Isolation
	after record.Offset
	fn    func()
	at    int // its place in watchers, -1 after it was removed
}

// watchers are in no special order. A popular partition has thousands, so one is added and removed
// without a look at the others.
type watchers []*watcher

func (w *watchers) add(x *watcher) {
	x.at = len(*w)
	*w = append(*w, x)
}

// passed removes and returns the watchers that the offsets o satisfy.
func (w *watchers) passed(o logio.Offsets) []*watcher {
	var out []*watcher
	rest := (*w)[:0]
	for _, x := range *w {
		if o.End(x.iso) > x.after {
			x.at = -1
			out = append(out, x)
		} else {
			rest.add(x)
		}
	}
	clear((*w)[len(rest):])
	*w = shrink.Slice(rest)
	return out
}

// all removes and returns all watchers.
func (w *watchers) all() []*watcher {
	out := *w
	for _, x := range out {
		x.at = -1
	}
	*w = nil
	return out
}

// remove removes a watcher, unless it was called already.
func (w *watchers) remove(x *watcher) {
	if x.at < 0 {
		return
	}
	end := len(*w) - 1
	last := (*w)[end]
	(*w)[x.at], last.at = last, x.at // the last one fills the gap
	(*w)[end], x.at = nil, -1
	*w = shrink.Slice((*w)[:end])
}

func call(ws []*watcher) {
	for _, w := range ws {
		w.fn()
	}
}
