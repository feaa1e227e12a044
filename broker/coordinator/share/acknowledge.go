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
	next := record.Offset(0)
	for _, a := range acks {
		if a.First < next || a.Last < a.First {
			return fmt.Errorf("%w: offsets %d to %d after %d", ErrRequest, a.First, a.Last, next)
		}
		if n := len(a.Types); n != 1 && record.Offset(n) != a.Last-a.First+1 {
			return fmt.Errorf("%w: %d types for offsets %d to %d", ErrRequest, n, a.First, a.Last)
		}
		for _, t := range a.Types {
			if t < Gap || t > Renew || t == Renew && !renew {
				return fmt.Errorf("%w: type %d", ErrRequest, t)
			}
		}
		next = a.Last + 1
	}
	return nil
}

// ackRange is an acknowledgement of the records from first to before next.
type ackRange struct {
	first, next record.Offset
	what        int8
}

// runsMax limits a window. It is stored as one record in the group's partition, with 20 bytes for
// each run. The header of a batch may claim billions of records.
const runsMax = 100_000

var errRuns = fmt.Errorf("%w: too many separate ranges of records, at most %d are allowed", ErrRequest, runsMax)

// pieces divides acknowledgements into ranges of records with the same type.
func pieces(acks []Acknowledgement) (out []ackRange, err error) {
	for _, a := range acks {
		if len(a.Types) == 1 {
			out = append(out, ackRange{a.First, a.Last + 1, a.Types[0]})
			continue
		}
		for i, what := range a.Types {
			if len(out) > runsMax {
				return nil, errRuns
			}
			at := a.First + record.Offset(i)
			if n := len(out); i > 0 && out[n-1].what == what {
				out[n-1].next = at + 1
			} else {
				out = append(out, ackRange{at, at + 1, what})
			}
		}
	}
	return out, nil
}

// acknowledge applies a member's acknowledgements, all or none. Records before the start are done,
// whatever the member says. It passes over the window once, because a member can send a different
// type for each of very many records.
func (w *window) acknowledge(now time.Time, l limits, member string, acks []Acknowledgement) error {
	if n := len(acks); n > 0 && acks[n-1].Last >= w.end {
		return fmt.Errorf("%w: offset %d was not delivered", ErrRecordState, acks[n-1].Last)
	}
	left, err := pieces(acks)
	if err != nil {
		return err
	}
	next := window{end: w.end}
	for i, r := range w.runs {
		for at, end := r.first, w.next(i); at < end; {
			for len(left) > 0 && left[0].next <= at {
				left = left[1:]
			}
			upto, f := end, r.recordState
			switch {
			case len(left) == 0:
			case left[0].first > at:
				upto = min(end, left[0].first)
			case r.delivery != Acquired || r.member != member:
				return fmt.Errorf("%w: offset %d", ErrRecordState, at)
			case left[0].what == Renew && l.noRenewal:
				return ErrRenewal
			default:
				upto, f = min(end, left[0].next), l.after(now, r.recordState, left[0].what)
			}
			if n := len(next.runs); n == 0 || next.runs[n-1].recordState != f {
				if n >= max(runsMax, len(w.runs)) {
					return errRuns
				}
				next.runs = append(next.runs, run{at, f})
			}
			at = upto
		}
	}
	if next.settle(); len(next.runs) > len(w.runs) && !l.allows(len(next.runs)) {
		return ErrMemory
	}
	*w = next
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
