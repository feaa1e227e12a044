package share

import (
	"slices"
	"time"

	"tidewater/internal/limit/shrink"
	"tidewater/internal/record"
)

// window has the state of the records that a group is processing, from the first run to before end.
// Records before it are done. Those from end on were not read yet.
type window struct {
	// runs have no gaps between them, and two adjacent ones differ.
	runs []run
	end  record.Offset
}

// run is a range of records with the same state, up to the next run.
type run struct {
	first record.Offset
	recordState
}

type recordState struct {
	delivery Delivery
	count    int16     // deliveries, with the current one
	member   string    // the member that has acquired them
	until    time.Time // when that lock expires
	rejected bool      // they are Archiving because a member has rejected them
}

func (f recordState) terminal() bool { return f.delivery == Done || f.delivery == Archived }

// joins reports whether adjacent records with these states are one run.
func (f recordState) joins(next recordState) bool {
	return f == next || f.terminal() && next.terminal()
}

func (w *window) start() record.Offset {
	if len(w.runs) == 0 {
		return w.end
	}
	return w.runs[0].first
}

// next returns where run i ends.
func (w *window) next(i int) record.Offset {
	if i+1 < len(w.runs) {
		return w.runs[i+1].first
	}
	return w.end
}

// available returns the first record to deliver, or end if none is known.
func (w *window) available() record.Offset {
	for i := range w.runs {
		if w.runs[i].delivery == Available {
			return w.runs[i].first
		}
	}
	return w.end
}

// inFlight returns how many records are not done.
func (w *window) inFlight() int {
	n := record.Offset(0)
	for i := range w.runs {
		if !w.runs[i].terminal() {
			n += w.next(i) - w.runs[i].first
		}
	}
	return int(n)
}

// cut splits a run so that one begins at an offset of the window. It returns the index of that run.
func (w *window) cut(at record.Offset) int {
	i, found := slices.BinarySearchFunc(w.runs, at, func(r run, at record.Offset) int { return int(min(max(r.first-at, -1), 1)) })
	if found || at >= w.end || i == 0 {
		return i
	}
	w.runs = slices.Insert(w.runs, i, run{at, w.runs[i-1].recordState})
	return i
}

// each calls fn for the runs from first to before next. fn may change them.
func (w *window) each(first, next record.Offset, fn func(r *run, next record.Offset)) {
	first, next = max(first, w.start()), min(next, w.end)
	if first >= next {
		return
	}
	for i, end := w.cut(first), w.cut(next); i < end; i++ {
		fn(&w.runs[i], w.next(i))
	}
}

// extend moves end forward. The new records get the given state.
func (w *window) extend(end record.Offset, f recordState) {
	if end > w.end {
		w.runs = append(w.runs, run{w.end, f})
		w.end = end
	}
}

// settle joins adjacent runs with the same state, and those that are done: after a record that
// takes long there may be any number of them. It removes what is done at the start.
func (w *window) settle() {
	w.runs = slices.CompactFunc(w.runs, func(a, b run) bool { return a.joins(b.recordState) })
	through := 0
	for through < len(w.runs) && w.runs[through].terminal() {
		through++
	}
	w.runs = shrink.Slice(slices.Delete(w.runs, 0, through))
}

// trim removes what is outside of a log. A record that retention has deleted still gets its dead
// letter.
func (w *window) trim(start, end record.Offset) {
	if w.end > end {
		i := w.cut(end)
		w.runs, w.end = w.runs[:i], max(end, start)
	}
	w.extend(start, recordState{delivery: Archived})
	w.each(w.start(), start, func(r *run, _ record.Offset) {
		if r.delivery != Archiving {
			r.recordState = recordState{delivery: Archived}
		}
	})
	w.settle()
}

// windowOf returns the window of a state.
func windowOf(s *State) window {
	w := window{end: s.Start}
	for _, b := range s.Batches {
		w.extend(b.First, recordState{})
		w.extend(b.Last+1, recordState{delivery: b.Delivery, count: b.Count})
	}
	w.settle()
	return w
}

// keep writes the window to a state. Records that are acquired now will be available to the next
// leader, and their current delivery will not count.
func (w *window) keep(s *State) {
	s.Start, s.Batches = w.start(), nil
	for i, r := range w.runs {
		if r.delivery == Acquired {
			r.delivery, r.count = Available, r.count-1
		}
		b := Batch{First: r.first, Last: w.next(i) - 1, Delivery: r.delivery, Count: r.count}
		n := len(s.Batches)
		switch {
		case b.Delivery == Available && b.Count == 0: // the same as never delivered
		case n > 0 && s.Batches[n-1].Last+1 == b.First && s.Batches[n-1].Delivery == b.Delivery && s.Batches[n-1].Count == b.Count:
			s.Batches[n-1].Last = b.Last
		default:
			s.Batches = append(s.Batches, b)
		}
	}
}
