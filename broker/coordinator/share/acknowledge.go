package share

import (
	"errors"
	"fmt"
	"time"

	"tidewater/internal/record"
)

// The types of acknowledgements, with the numbers of Kafka's requests.
const (
	Gap     int8 = 0 // there was no record
	Accept  int8 = 1
	Release int8 = 2 // deliver it again
	Reject  int8 = 3 // never deliver it again
	Renew   int8 = 4 // still being processed
)

// Acknowledgement acknowledges a range of records, with one type for all, or one for each.
type Acknowledgement struct {
	First, Last record.Offset // both inclusive
	Types       []int8
}

var (
	// ErrRecordState: the member has not acquired the record, usually because its lock has expired. The
	// record is delivered again.
	ErrRecordState = errors.New("the record is not acquired by this member")
	// ErrRenewal: members of the group may not renew locks. None of the acknowledgements is applied.
	ErrRenewal = errors.New("this group does not allow members to renew acquisition locks (share.renew.acknowledge.enable)")
	// ErrRequest: the acknowledgement is invalid. No client sends it.
	ErrRequest = errors.New("invalid acknowledgement")
)

// check returns an error for acknowledgements that are invalid whatever the state is.
func check(acks []Acknowledgement, renew bool) error {
	last := record.Offset(-1) // not the offset after it, which can overflow
	for _, a := range acks {
		if a.First <= last || a.Last < a.First {
			return fmt.Errorf("%w: offsets %d to %d after %d", ErrRequest, a.First, a.Last, last)
		}
		if n := len(a.Types); n != 1 && record.Offset(n) != a.Last-a.First+1 {
			return fmt.Errorf("%w: %d types for offsets %d to %d", ErrRequest, n, a.First, a.Last)
		}
		for _, t := range a.Types {
			if t < Gap || t > Renew || t == Renew && !renew {
				return fmt.Errorf("%w: type %d", ErrRequest, t)
			}
		}
		last = a.Last
	}
	return nil
}

// runsMax limits a window. It is stored as one record in the group's partition, with 20 bytes for
// each run. The header of a batch may claim billions of records.
const runsMax = 100_000

var errRuns = fmt.Errorf("%w: too many separate ranges of records, at most %d are allowed", ErrRequest, runsMax)

// typeAt returns the type of the record at an offset, and where the records with that type end. It
// looks no further than end.
func (a Acknowledgement) typeAt(at, end record.Offset) (what int8, next record.Offset) {
	end = min(end, a.Last+1)
	if len(a.Types) == 1 {
		return a.Types[0], end
	}
	what, next = a.Types[at-a.First], at+1
	for next < end && a.Types[next-a.First] == what {
		next++
	}
	return what, next
}

// acknowledge applies a member's acknowledgements, all or none. Records before the start are done,
// whatever the member says.
func (w *window) acknowledge(now time.Time, l limits, member string, acks []Acknowledgement) error {
	if n := len(acks); n > 0 && acks[n-1].Last >= w.end {
		return fmt.Errorf("%w: offset %d was not delivered", ErrRecordState, acks[n-1].Last)
	}
	// Each byte of a request can become a run, and thousands of partitions acknowledge at once. So the
	// first pass only counts, and the memory is reserved before the second one builds the runs.
	count := 0
	if err := w.runsAfter(now, l, member, acks, func(run) { count++ }); err != nil {
		return err
	}
	if count > max(runsMax, len(w.runs)) {
		return errRuns
	}
	if count > len(w.runs) && !l.reserve(count) {
		return ErrMemory
	}
	runs := make([]run, 0, count)
	_ = w.runsAfter(now, l, member, acks, func(r run) { runs = append(runs, r) }) // as in the first pass
	w.runs = runs
	return nil
}

// runsAfter calls fn with each run that the window has after the acknowledgements, as settle would
// leave them. It passes over the window once, and does not change it.
func (w *window) runsAfter(now time.Time, l limits, member string, acks []Acknowledgement, fn func(run)) error {
	last := recordState{delivery: Done} // as the records before the window
	for i, r := range w.runs {
		for at, end := r.first, w.next(i); at < end; {
			for len(acks) > 0 && acks[0].Last < at {
				acks = acks[1:]
			}
			upto, f := end, r.recordState
			switch {
			case len(acks) == 0:
			case acks[0].First > at:
				upto = min(end, acks[0].First)
			case r.delivery != Acquired || r.member != member:
				return fmt.Errorf("%w: offset %d", ErrRecordState, at)
			default:
				var what int8
				if what, upto = acks[0].typeAt(at, end); what == Renew && l.noRenewal {
					return ErrRenewal
				}
				f = l.after(now, f, what)
			}
			if !last.joins(f) {
				fn(run{at, f})
			}
			at, last = upto, f
		}
	}
	return nil
}

// after returns the state of an acquired record after an acknowledgement.
func (l limits) after(now time.Time, f recordState, said int8) recordState {
	switch said {
	case Accept:
		return recordState{delivery: Done, count: f.count}
	case Release:
		return l.release(f)
	case Reject:
		return l.fail(f, true)
	case Renew:
		f.until = now.Add(l.lock)
		return f
	}
	return recordState{delivery: Archived, count: f.count}
}
