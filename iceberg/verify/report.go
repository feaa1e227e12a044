package verify

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"tidewater/iceberg/deviation"
)

// Kind is a kind of difference.
type Kind string

// The kinds of difference between a log and its table.
const (
	Missing Kind = "missing" // in the log, in neither table
	Doubled Kind = "doubled" // more than one row
	Altered Kind = "altered" // a row with other values
	Extra   Kind = "extra"   // a row without a record

	// These kinds can cause wrong query results even if the rows match the log.
	Misplaced  Kind = "misplaced"  // a row in a file of another table partition
	Hidden     Kind = "hidden"     // a row that engines skip because of wrong bounds or statistics
	Miscounted Kind = "miscounted" // a file whose manifest has a wrong size, count, minimum or maximum
	Mistyped   Kind = "mistyped"   // a file whose column differs from the table in time zone or scale
	Gone       Kind = "gone"       // a file that is in a manifest but not in the bucket
)

// Difference is a difference at one offset. For a difference of a whole file, Partition and Offset
// are -1.
type Difference struct {
	Kind      Kind   `json:"kind"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
	Detail    string `json:"detail,omitempty"`
}

func (d Difference) String() string {
	if d.Partition < 0 {
		return fmt.Sprintf("%s: %s", d.Kind, d.Detail)
	}
	s := fmt.Sprintf("%s: partition %d offset %d", d.Kind, d.Partition, d.Offset)
	if d.Detail != "" {
		s += ": " + d.Detail
	}
	return s
}

// Partition summarizes the comparison of one partition's offsets in [From, To).
type Partition struct {
	Partition int32 `json:"partition"`
	From      int64 `json:"from"`
	To        int64 `json:"to"`
	// Records counts the log's records. Each is a row, a dead letter or unchecked, or was dropped or
	// replaced.
	Records int64 `json:"records"`
	Rows    int64 `json:"rows"`
	Dead    int64 `json:"dead_letters"`
	Dropped int64 `json:"dropped"`
	// Replaced counts, in a table with one row per key, the tombstones and the records that a later
	// one has replaced.
	Replaced int64 `json:"replaced,omitempty"`
	// Unchecked counts rows below the log start offset, whose records were deleted. In a table with
	// one row per key, or after a change of its settings, it also counts the other rows that the log
	// cannot confirm.
	Unchecked int64 `json:"unchecked"`
}

// Report is the outcome of a comparison.
type Report struct {
	Table      string      `json:"table"`
	Snapshot   int64       `json:"snapshot"`
	Partitions []Partition `json:"partitions"`
	// Differences are sorted by partition and offset. There are at most DifferencesMax of each kind.
	Differences []Difference `json:"differences"`
	// WindowsUnexamined counts further windows whose sums differ, but which were not compared row by
	// row.
	WindowsUnexamined int `json:"windows_unexamined"`
	// Later counts the stable offsets of the log that the table does not have yet.
	Later int64 `json:"later_offsets,omitempty"`
	// Stopped says why the table gets no more rows, if table and log show that.
	Stopped string `json:"stopped,omitempty"`
	// Deviations say where the table differs from its source, even if it agrees with its log.
	Deviations deviation.List `json:"deviations,omitempty"`

	otherUnchecked bool // rows above the log start may be unchecked
}

// OK reports whether log and table agree.
func (r *Report) OK() bool { return len(r.Differences) == 0 && r.WindowsUnexamined == 0 }

// Passes reports whether log and table agree, and no deviation needs an operator.
func (r *Report) Passes() bool { return r.OK() && !r.Deviations.Open() }

// String returns a summary of a few lines.
func (r *Report) String() string {
	var s strings.Builder
	for _, p := range r.Partitions {
		fmt.Fprintf(&s, "partition %d offsets %d to %d: %d records, %d rows, %d dead letters", p.Partition, p.From, p.To, p.Records, p.Rows, p.Dead)
		if p.Dropped > 0 {
			fmt.Fprintf(&s, ", %d dropped", p.Dropped)
		}
		if p.Replaced > 0 {
			fmt.Fprintf(&s, ", %d replaced or deleted", p.Replaced)
		}
		if p.Unchecked > 0 && r.otherUnchecked {
			fmt.Fprintf(&s, ", %d rows not checked", p.Unchecked)
		} else if p.Unchecked > 0 {
			fmt.Fprintf(&s, ", %d rows below the log's start not checked", p.Unchecked)
		}
		s.WriteByte('\n')
	}
	if r.Stopped != "" {
		fmt.Fprintln(&s, r.Stopped)
	} else if r.Later > 0 {
		fmt.Fprintf(&s, "later offsets that the table does not have yet: %d. If they stay, the table may be stopped: see 'tidewater cluster status'\n", r.Later)
	}
	for _, d := range r.Deviations {
		fmt.Fprintln(&s, d)
	}
	switch {
	case !r.OK():
	case r.Deviations.Open():
		return s.String() + "the table differs from its source. " + deviation.AcceptAdvice(r.Table) + "\n"
	case len(r.Deviations) > 0:
		return s.String() + "otherwise, log and table agree\n"
	default:
		return s.String() + "log and table agree\n"
	}
	fmt.Fprintf(&s, "log and table differ")
	if len(r.Differences) > 0 {
		fmt.Fprintf(&s, ", first %s", r.Differences[0])
	}
	if r.WindowsUnexamined > 0 {
		fmt.Fprintf(&s, " (%d more ranges were not examined)", r.WindowsUnexamined)
	}
	s.WriteByte('\n')
	return s.String()
}

func (r *Report) sort() {
	slices.SortFunc(r.Differences, func(a, b Difference) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset), cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Detail, b.Detail))
	})
	r.Differences = slices.Compact(r.Differences)
}
