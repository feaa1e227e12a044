package partition

import (
	"context"
	"fmt"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// findBytesMax is how much one step of a search by time reads.
const findBytesMax = 1 << 20

// Find returns the first record that is not older than ts (ms since the Unix epoch), or the answer
// for one of logio.Time….
func (p *Partition) Find(ctx context.Context, ts int64, iso logio.Isolation) (logio.FoundOffset, error) {
	none := logio.FoundOffset{Offset: -1, Timestamp: -1, Epoch: -1}
	p.mu.Lock()
	o, err := p.offsets(), p.readable(true)
	p.mu.Unlock()
	if err != nil {
		return none, err
	}
	end := o.End(iso)
	found, err := p.find(ctx, ts, &o, end)
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("search %s by time: %w", p.Name(), ctx.Err()) // no error of the disk or the bucket
	}
	return found, err
}

func (p *Partition) find(ctx context.Context, ts int64, o *logio.Offsets, end record.Offset) (logio.FoundOffset, error) {
	none := logio.FoundOffset{Offset: -1, Timestamp: -1, Epoch: -1}
	switch ts {
	case logio.TimeLatest:
		return p.known(end, o.Epoch), nil
	case logio.TimeEarliest:
		return p.known(o.LogStart, -1), nil
	case logio.TimeEarliestLocal:
		return p.known(o.LocalLogStart, -1), nil
	case logio.TimeLatestTiered:
		if o.Archived <= o.LogStart {
			return none, nil
		}
		return p.known(o.Archived-1, -1), nil
	case logio.TimeMaxTimestamp:
		return p.findNewest(ctx, o, end)
	}
	if ts < 0 {
		return none, fmt.Errorf("%w: timestamp %d has no meaning", logio.ErrInvalidTimestamp, ts)
	}
	return p.findTime(ctx, ts, o, end)
}

// known returns an offset with the epoch of its record, or with the argument epoch if that is not
// negative.
func (p *Partition) known(o record.Offset, epoch record.LeaderEpoch) logio.FoundOffset {
	if epoch < 0 {
		p.mu.Lock()
		epoch = p.live.epochs.at(o)
		p.mu.Unlock()
	}
	return logio.FoundOffset{Offset: o, Timestamp: -1, Epoch: epoch}
}

// findTime finds the first record in [log start, end) that is not older than ts.
func (p *Partition) findTime(ctx context.Context, ts int64, o *logio.Offsets, end record.Offset) (logio.FoundOffset, error) {
	if remote := p.bucket(); remote != nil && o.LogStart < o.LocalLogStart {
		f, err := remote.Find(ctx, o.LogStart, ts)
		if err != nil {
			return f, fmt.Errorf("%w: find time %d in the bucket of %s: %w", logio.ErrStorage, ts, p.Name(), err)
		}
		if f.Offset >= 0 && f.Offset < o.LocalLogStart && f.Offset < end {
			return f, nil
		}
	}
	p.mu.Lock()
	younger := p.stable.next // read before the segments are searched: all records below it are in segments
	p.mu.Unlock()
	from, _, ok, err := p.segments.Find(ctx, ts)
	if err != nil {
		return logio.FoundOffset{Offset: -1}, fmt.Errorf("%w: find time %d in %s: %w", logio.ErrStorage, ts, p.Name(), err)
	}
	if !ok {
		from = younger
	}
	return p.findFrom(ctx, max(from, o.LocalLogStart), end, func(r *record.Record) bool { return r.Timestamp >= ts })
}

// findFrom returns the first record in [from, end) for which wanted returns true.
func (p *Partition) findFrom(ctx context.Context, from, end record.Offset, wanted func(*record.Record) bool) (logio.FoundOffset, error) {
	none := logio.FoundOffset{Offset: -1, Timestamp: -1, Epoch: -1}
	var r record.Reader
	for at := from; at < end; {
		if err := ctx.Err(); err != nil {
			return none, err
		}
		g := gathering{at: at, limit: end, left: findBytesMax, minOne: true}
		if err := p.gather(ctx, &g); err != nil {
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
			for one := range r.Heads(b) {
				if one.Offset >= from && wanted(one) {
					return logio.FoundOffset{Offset: one.Offset, Timestamp: one.Timestamp, Epoch: b.Epoch()}, nil
				}
			}
		}
		at = g.at
	}
	return none, nil
}
