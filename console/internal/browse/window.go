package browse

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/internal/fetch"
	"tidewater/internal/record"
)

const (
	// A partition's first fetch is small, because a page needs few records of each. Each later one
	// is four times larger, up to fetchBytesMax. A fetch returns its first batch whatever its size
	// is.
	fetchBytesMin = 64 << 10
	fetchBytesMax = 1 << 20
	// windowBytesMax limits the batches that a backward read collects before it reverses them.
	windowBytesMax = 4 << 20
	// BatchBytesMax is the size of the largest decompressed batch whose records are returned.
	BatchBytesMax = 32 << 20
	// chunkBytesMax limits the records that are taken from a batch at a time, apart from the first.
	chunkBytesMax = 4 << 20
)

// partition is the state of one partition during a Read.
type partition struct {
	id int32
	// lo and hi are the offsets that are left to read, hi exclusive. A forward read raises lo, and
	// a backward read lowers hi.
	lo, hi int64
	stable int64 // the last stable offset
	// rank is that of the last record read. It never falls, so a record never comes before the one
	// that was read before it.
	rank int64
	// closed: a record did not fit the page, so no later one can. Or the partition has failed.
	closed     bool
	span       int64 // offsets of the next backward window
	dense      int64 // the end of the last window that did not fit
	fetchBytes int32
	skipped    []offsetRange // by Query.Skip, one for each step
	ahead      *prefetched   // nil for none
}

// offsetRange has the offsets from lo to hi, hi exclusive.
type offsetRange struct{ lo, hi int64 }

type batch struct {
	record.Batch
	state State
}

// fetch returns at least one batch, the last of which ends after offset.
func (p *partition) fetch(ctx context.Context, log Log, offset int64) ([]batch, error) {
	// Only a read_committed fetch lists the aborted transactions, but it ends at the stable offset.
	committed := offset < p.stable
	var got FetchResult
	if p.ahead != nil && p.ahead.offset == offset {
		got = p.ahead.FetchResult
	}
	p.ahead = nil
	if _, _, err := record.Next(got.Batches); err != nil { // no whole batch was prefetched
		if got, err = log.Fetch(ctx, p.id, offset, p.fetchBytes, committed); err != nil {
			return nil, err
		}
	}
	p.fetchBytes = min(4*p.fetchBytes, fetchBytesMax)
	var batches []batch
	isAborted := fetch.AbortFilter(got.Aborted)
	for b, err := range record.Batches(got.Batches) {
		if err != nil {
			break // the end of a fetch may be part of a batch
		}
		state := Plain
		switch aborted := isAborted(b); {
		case b.Control() || !b.Transactional():
		case !committed:
			state = Undecided
		case aborted:
			state = Aborted
		default:
			state = Committed
		}
		batches = append(batches, batch{b, state})
	}
	if len(batches) == 0 || int64(batches[len(batches)-1].NextOffset()) <= offset {
		return nil, fmt.Errorf("the broker returned no batch for offset %d; try again", offset)
	}
	return batches, nil
}

// windowStart returns the offset of the first fetch for the next window.
func (p *partition) windowStart(backward bool) int64 {
	if !backward {
		return p.lo
	}
	from := max(p.lo, p.hi-p.span)
	if p.dense > 0 && p.hi > p.dense {
		from = max(from, p.dense+(p.hi-p.dense)/2) // bisect, and do not overshoot a gap again
	}
	return from
}

// windowBefore returns the batches that have all records of [from, p.hi), newest first.
//
// Kafka reads only forward, and offsets say nothing about bytes: a million of them can be a gap or
// a terabyte. So the span grows while windows are small, and shrinks when one does not fit.
func (p *partition) windowBefore(ctx context.Context, log Log) (window []batch, from int64, err error) {
	for {
		from = p.windowStart(true)
		next, bytes := from, 0
		for window = nil; next < p.hi && bytes < windowBytesMax; {
			batches, err := p.fetch(ctx, log, next)
			if err != nil {
				return nil, 0, err
			}
			for _, b := range batches {
				if next = int64(b.NextOffset()); int64(b.BaseOffset()) < p.hi {
					window, bytes = append(window, b), bytes+len(b.Batch)
				}
			}
		}
		if next < p.hi {
			// At most half of what is left, so this ends: one fetch always covers a span of 1.
			p.span, p.dense = max(1, min(p.hi-next, next-from)/2), next
			continue
		}
		if p.span = p.hi - from; bytes < windowBytesMax/4 {
			p.span = min(p.span, 1<<60) * 3
		}
		if len(window) > 0 { // the first batch can begin earlier, and should not be fetched again
			from = max(p.lo, min(from, int64(window[0].BaseOffset())))
		}
		slices.Reverse(window)
		return window, from, nil
	}
}

// chunk returns the next records of b that are left to read, in the order of the read, and whether
// b has more. They point into reader's memory.
func (p *partition) chunk(reader *record.Reader, b batch, backward bool) (records []Record, more bool) {
	about := Record{Partition: p.id, State: b.state, BatchBytes: len(b.Batch), Codec: b.Codec()}
	bytes, last := 0, p.lo-1
	err := reader.Reset(b.Batch, BatchBytesMax)
	for err == nil && reader.Next() {
		r := about
		if r.Record = *reader.Record(); int64(r.Offset) <= last {
			continue
		}
		if last = int64(r.Offset); last >= p.hi {
			break
		}
		if !backward && bytes >= chunkBytesMax {
			return records, true
		}
		r.Headers = slices.Clone(r.Headers)
		records, bytes = append(records, r), bytes+r.memory()
		for backward && bytes > chunkBytesMax && len(records) > 1 {
			bytes, more = bytes-records[0].memory(), true
			records[0], records = Record{}, records[1:]
		}
	}
	if err == nil {
		err = reader.Err()
	}
	// One record stands for the rest of a batch that cannot be read, so that it is not silently
	// missing.
	first, end := max(int64(b.BaseOffset()), last+1), min(int64(b.NextOffset()), p.hi)
	if err != nil && first < end {
		why := "the console cannot read; try tidewater consume"
		if errors.Is(err, record.ErrLarge) {
			why = fmt.Sprintf("has more than %d MiB; read it with tidewater consume", BatchBytesMax>>20)
		}
		about.Offset, about.Timestamp, about.last = record.Offset(first), b.MaxTimestamp(), end-1
		about.Unreadable = fmt.Sprintf("Offsets %d to %d are in a batch that %s.", first, end-1, why)
		records = append(records, about)
	}
	if backward {
		slices.Reverse(records)
	}
	return records, more
}
