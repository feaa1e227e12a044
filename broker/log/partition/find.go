package partition

import (
	"context"
	"fmt"
	"math"

	"tidewater/broker/log/segment"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// findBytesMax is how much one step of a search by time reads.
const findBytesMax = 1 << 20

// searchesMax limits the searches on the disks of a broker, and searchesPerClient those of one
// fair.ClientOf. Each can hold a batch of any size.
const searchesMax, searchesPerClient = 6, 4

// search is one search for an offset by time. It has the marks of the log at its start, takes no
// lock itself, and changes nothing.
type search struct {
	name     string // of the partition, for errors
	marks    logio.Offsets
	end      record.Offset // the searcher's isolation shows the records below it
	segments *segment.Log
	turns    *fair.Capped // for the local part
	remote   Remote       // nil without tiering
	// gather reads batches from wherever they are.
	gather func(context.Context, *readState) error
	// inMemory returns the batches in [from, end) that the tail has.
	inMemory func(from, end record.Offset) [][]byte
	// writtenEnd returns the offset below which all records are in segments.
	writtenEnd func() record.Offset
	epochAt    func(record.Offset) record.LeaderEpoch
}

// Find returns the first record that is not older than ts (ms since the Unix epoch), or the answer
// for one of logio.Time….
func (p *Partition) Find(ctx context.Context, ts int64, iso logio.Isolation) (logio.FoundOffset, error) {
	p.lockForClient()
	err := p.awaitReadable(ctx)
	o, remote := p.offsets(), p.remote
	p.mu.Unlock()
	if err != nil {
		return logio.FoundOffset{Offset: -1, Timestamp: -1, Epoch: -1}, err
	}
	s := search{name: p.Name(), marks: o, end: o.End(iso), segments: p.segments, remote: remote, gather: p.gather, turns: p.cfg.Budget.searches,
		inMemory: p.inMemory,
		writtenEnd: func() record.Offset {
			p.lockForClient()
			defer p.mu.Unlock()
			return p.stable.next
		},
		epochAt: func(at record.Offset) record.LeaderEpoch {
			p.lockForClient()
			defer p.mu.Unlock()
			return p.live.epochs.at(at)
		},
	}
	found, err := s.find(ctx, ts)
	if p.isClosed() { // the search may have missed the batches in memory, or lost its file
		err = fmt.Errorf("%w: %s", logio.ErrClosed, s.name)
	}
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("search %s by time: %w", s.name, ctx.Err()) // no error of the disk or the bucket
	}
	return found, err
}

// inMemory implements search.inMemory. It frees the mutex between pieces.
func (p *Partition) inMemory(from, end record.Offset) (all [][]byte) {
	for {
		p.lockForClient()
		if start := p.tail.start(p.live.next); start > from {
			all, from = nil, start // the result must have no gap
		}
		some := p.tail.collect(from, end, math.MaxInt, false)
		p.mu.Unlock()
		if all = append(all, some...); len(some) < collectedMax {
			return all
		}
		from = record.Batch(some[len(some)-1]).NextOffset()
	}
}

func (s *search) find(ctx context.Context, ts int64) (logio.FoundOffset, error) {
	o, end := &s.marks, s.end
	none := logio.FoundOffset{Offset: -1, Timestamp: -1, Epoch: -1}
	switch ts {
	case logio.TimeLatest:
		return s.known(end, o.Epoch), nil
	case logio.TimeEarliest:
		return s.known(o.LogStart, -1), nil
	case logio.TimeEarliestLocal:
		return s.known(o.LocalLogStart, -1), nil
	case logio.TimeLatestTiered:
		if o.Archived <= o.LogStart {
			return none, nil
		}
		return s.known(o.Archived-1, -1), nil
	case logio.TimeMaxTimestamp:
		return s.findNewest(ctx)
	}
	if ts < 0 {
		return none, fmt.Errorf("%w: timestamp %d has no meaning", logio.ErrInvalidTimestamp, ts)
	}
	return s.findTime(ctx, ts)
}

// known returns an offset with the epoch of its record, or with the argument epoch if that is not
// negative.
func (s *search) known(o record.Offset, epoch record.LeaderEpoch) logio.FoundOffset {
	if epoch < 0 {
		epoch = s.epochAt(o)
	}
	return logio.FoundOffset{Offset: o, Timestamp: -1, Epoch: epoch}
}

// findTime finds the first record in [log start, end) that is not older than ts.
func (s *search) findTime(ctx context.Context, ts int64) (logio.FoundOffset, error) {
	o, end := &s.marks, s.end
	if s.remote != nil && o.LogStart < o.LocalLogStart {
		f, err := s.remote.Find(ctx, o.LogStart, ts)
		if err != nil {
			return f, fmt.Errorf("%w: find time %d in the bucket of %s: %w", logio.ErrStorage, ts, s.name, err)
		}
		if f.Offset >= 0 && f.Offset < o.LocalLogStart && f.Offset < end {
			return f, nil
		}
	}
	turn := s.turns.Reserve(ctx, fair.ClientOf(ctx), 1)
	if turn == nil {
		return logio.FoundOffset{Offset: -1}, ctx.Err()
	}
	defer turn.Release()
	younger := s.writtenEnd() // read before the segments are searched: all records below it are in segments
	from, _, ok, err := s.segments.Find(ctx, ts)
	if err != nil {
		return logio.FoundOffset{Offset: -1}, fmt.Errorf("%w: find time %d in %s: %w", logio.ErrStorage, ts, s.name, err)
	}
	if !ok {
		from = younger
	}
	return s.findFrom(ctx, max(from, o.LocalLogStart), end, func(r *record.Record) bool { return r.Timestamp >= ts })
}

// findFrom returns the first record in [from, end) for which wanted returns true.
func (s *search) findFrom(ctx context.Context, from, end record.Offset, wanted func(*record.Record) bool) (logio.FoundOffset, error) {
	none := logio.FoundOffset{Offset: -1, Timestamp: -1, Epoch: -1}
	var r record.Reader
	for at := from; at < end; {
		if err := ctx.Err(); err != nil {
			return none, err
		}
		g := readState{at: at, limit: end, left: findBytesMax, minOne: true}
		if err := s.gather(ctx, &g); err != nil {
			return none, err
		}
		if g.at == at {
			return none, nil
		}
		for _, data := range g.batches {
			b := record.Batch(data)
			if b.Control() {
				continue
			}
			for one := range r.Heads(ctx, b) {
				if one.Offset >= from && wanted(one) {
					return logio.FoundOffset{Offset: one.Offset, Timestamp: one.Timestamp, Epoch: b.Epoch()}, nil
				}
			}
		}
		at = g.at
	}
	return none, ctx.Err()
}
