package share

import (
	"cmp"
	"context"
	"slices"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// AcquireRequest is a member's request for records.
type AcquireRequest struct {
	Member string
	// Records is the largest number of records. Without Exact, the answer may go on to the end of the
	// record batch that has the last one.
	Records int
	Exact   bool
	// BatchSize is how many records a batch of the answer should have.
	BatchSize int
	BytesMax  int
	MinOne    bool // return the first record batch whatever its size is
	// Reserve is logio.ReadRequest.Reserve.
	Reserve func(ctx context.Context, bytes int) bool
	// ReadCold, if not nil, returns what is ready of records that only the bucket has. It gets the
	// request and the offsets with which the log has answered. Without it, Fetch waits for the bucket.
	ReadCold func(Log, logio.ReadRequest, logio.Offsets) (logio.ReadResult, error)
}

// AcquiredRange is a range of records that a member has acquired. All have the same number of
// deliveries.
type AcquiredRange struct {
	First, Last record.Offset // both inclusive
	Count       int16
}

// limits are the settings of a group.
type limits struct {
	lock       time.Duration
	deliveries int16 // after so many deliveries a record is archived
	inFlight   int   // records of a share-partition that may be acquired at the same time
	noRenewal  bool
	letters    bool    // records that fail get a dead letter
	charge     *charge // of the share-partition; nil for no limit on memory
}

// movedRunsMax limits the time of one acquisition, which holds the share-partition's lock. Each
// batch can split a run, and so move all later ones. The member's next request gets the rest.
const movedRunsMax = 1 << 22

// acquire gives a member the available records in the batches that were read from an offset on.
// There is nothing to deliver in gaps between batches, in control batches and in aborted
// transactions.
func (w *window) acquire(now time.Time, l limits, want AcquireRequest, from record.Offset, read logio.ReadResult) []AcquiredRange {
	a := acquisition{window: w, want: want, limits: l, until: now.Add(l.lock), room: l.inFlight - w.inFlight()}
	at, checkAt, moved := from, runsReserved, 0
	aborts := slices.SortedFunc(slices.Values(read.Aborted), byProducerAndMarker)
	for b, err := range record.Batches(read.Batches...) {
		if err != nil {
			break // a log returns whole batches
		}
		a.skip(at, b.BaseOffset())
		at = b.NextOffset()
		if b.Control() || b.Hole() || aborted(aborts, b) {
			a.skip(max(b.BaseOffset(), from), at)
		} else if !a.take(b.BaseOffset(), at) {
			break
		}
		if moved += len(w.runs); moved > movedRunsMax {
			break
		}
		// Each batch can add runs. This check comes last, so that a full window still makes progress.
		if len(w.runs) >= checkAt {
			if checkAt = 2 * len(w.runs); !l.allows(checkAt) {
				break
			}
		}
	}
	w.settle()
	return a.given
}

func byProducerAndMarker(a, b logio.AbortedTxn) int {
	return cmp.Or(cmp.Compare(a.ProducerID, b.ProducerID), cmp.Compare(a.LastOffset, b.LastOffset))
}

// aborted needs transactions that are sorted byProducerAndMarker. Those of one producer do not
// overlap, so only the one with the next marker can contain the batch.
func aborted(sorted []logio.AbortedTxn, b record.Batch) bool {
	i, _ := slices.BinarySearchFunc(sorted, logio.AbortedTxn{ProducerID: b.ProducerID(), LastOffset: b.LastOffset()}, byProducerAndMarker)
	return b.Transactional() && i < len(sorted) && sorted[i].ProducerID == b.ProducerID() && sorted[i].FirstOffset <= b.BaseOffset()
}

type acquisition struct {
	*window
	want AcquireRequest
	limits
	until time.Time
	room  int // for records that are not in the window yet
	given []AcquiredRange
	taken int
	alone bool // nothing else may be in this answer
}

// skip archives available offsets that have nothing to deliver.
func (a *acquisition) skip(from, next record.Offset) {
	a.extend(next, recordState{delivery: Archived})
	a.each(from, next, func(r *run, _ record.Offset) {
		if r.delivery == Available {
			r.recordState = recordState{delivery: Archived, count: r.count}
		}
	})
}

// take acquires the available records of a record batch. more reports whether the member may get
// further ones.
func (a *acquisition) take(first, next record.Offset) (more bool) {
	behind := false // the records after it are delivered another time
	if next > a.end {
		if a.room <= 0 {
			next, behind = a.end, true
		} else {
			a.room -= int(next - max(first, a.end))
			a.extend(next, recordState{})
		}
	}
	for at := max(first, a.start()); at < next && !a.full(); {
		i := a.cut(at)
		r, end := a.runs[i], min(a.next(i), next)
		if r.delivery == Available {
			end = min(end, at+record.Offset(a.allowed(r.count)))
			if end == at {
				return false
			}
			a.give(at, end, r.count)
		}
		at = end
	}
	return !behind && !a.full()
}

func (a *acquisition) full() bool {
	return a.alone || a.taken >= a.want.Records
}

// allowed returns how many records with this number of deliveries may be acquired now. If a record
// crashes its consumers, the other records of the delivery fail with it. So from half of the limit
// on, records are delivered in smaller groups, and the last delivery has one record only.
func (a *acquisition) allowed(count int16) int {
	most := 1<<31 - 1
	if a.want.Exact {
		most = a.want.Records - a.taken
	}
	suspect := max(2, (a.deliveries+1)/2)
	if count < suspect {
		return most
	}
	if a.taken > 0 {
		return 0
	}
	a.alone = true
	if count >= a.deliveries-1 {
		return 1
	}
	return min(most, max(1, a.want.Records>>(count-suspect+1)))
}

func (a *acquisition) give(first, next record.Offset, count int16) {
	a.each(first, next, func(r *run, _ record.Offset) {
		r.recordState = recordState{delivery: Acquired, count: count + 1, member: a.want.Member, until: a.until}
	})
	a.taken += int(next - first)
	if n := len(a.given); n > 0 {
		last := &a.given[n-1]
		if last.Last+1 == first && last.Count == count+1 && int(last.Last-last.First)+1 < a.want.BatchSize {
			last.Last = next - 1
			return
		}
	}
	a.given = append(a.given, AcquiredRange{first, next - 1, count + 1})
}

// release makes records available again, or archives those that were delivered too often.
func (l limits) release(f recordState) recordState {
	if f.count >= l.deliveries {
		return l.fail(f, false)
	}
	return recordState{count: f.count}
}

// expire releases records whose lock has expired.
func (w *window) expire(now time.Time, l limits) (changed bool) {
	for i := range w.runs {
		if r := &w.runs[i]; r.delivery == Acquired && !r.until.After(now) {
			r.recordState, changed = l.release(r.recordState), true
		}
	}
	if changed {
		w.settle()
	}
	return changed
}

// leave releases the records of a member that leaves without an acknowledgement. This delivery does
// not count.
func (w *window) leave(member string) (changed bool) {
	for i := range w.runs {
		if r := &w.runs[i]; r.delivery == Acquired && r.member == member {
			r.recordState, changed = recordState{count: r.count - 1}, true
		}
	}
	if changed {
		w.settle()
	}
	return changed
}

// due returns when the first lock expires, zero for never.
func (w *window) due() (at time.Time) {
	for _, r := range w.runs {
		if r.delivery == Acquired && (at.IsZero() || r.until.Before(at)) {
			at = r.until
		}
	}
	return at
}
