package shared

import (
	"slices"
	"sort"

	"tidewater/internal/record"
)

// Range is the entries of a group from First to Last, both inclusive.
type Range struct{ First, Last record.Index }

// ReferencedRanges has the entries of a group to which its segments may refer. The ranges ascend,
// and neither overlap nor touch.
type ReferencedRanges []Range

// within returns the ranges that overlap r.
func (n ReferencedRanges) within(r Range) ReferencedRanges {
	from := sort.Search(len(n), func(i int) bool { return n[i].Last >= r.First })
	to := sort.Search(len(n), func(i int) bool { return n[i].First > r.Last })
	return n[from:to]
}

// covers reports whether all of r is needed.
func (n ReferencedRanges) covers(r Range) bool {
	in := n.within(r)
	return len(in) == 1 && in[0].First <= r.First && r.Last <= in[0].Last
}

// run says in which files some entries of a group are: in those from firstUse to lastUse, both
// inclusive. A row in memory for each entry would take hundreds of megabytes per terabyte.
type run struct {
	Range
	firstUse, lastUse uint64
	bytes             int64
}

// runBytes is the size from which a run gets no more entries. A segment of the default size then
// has about four runs, so that its removal reads few files that have nothing of it.
const runBytes = 32 << 20

// runs are all runs of a group.
type runs []run

// add adds an entry in the file of a use.
func (rs *runs) add(r Row, use uint64) {
	if n := len(*rs); n == 0 || (*rs)[n-1].bytes >= runBytes {
		*rs = append(*rs, run{Range: Range{r.Index, r.Index}, firstUse: use, lastUse: use})
	}
	// Indexes go back where a leader has replaced entries, and uses where a file was loaded late.
	last := &(*rs)[len(*rs)-1]
	last.First, last.Last = min(last.First, r.Index), max(last.Last, r.Index)
	last.firstUse, last.lastUse = min(last.firstUse, use), max(last.lastUse, use)
	last.bytes += r.To - r.From
}

// trim removes the entries that are not needed from both ends of each run, and drops empty runs.
func (rs runs) trim(needed ReferencedRanges) runs {
	rs = slices.DeleteFunc(rs, func(r run) bool { return len(needed.within(r.Range)) == 0 })
	for i := range rs {
		r, in := &rs[i], needed.within(rs[i].Range)
		r.First, r.Last = max(r.First, in[0].First), min(r.Last, in[len(in)-1].Last)
	}
	return rs
}
