package remote

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// FindMax returns the first record of [from, end) with the greatest timestamp, according to the
// newest manifest; offset -1 if there is none that is as new as atLeast (milliseconds since the
// Unix epoch). It requests only objects that may have such a record.
func (p *Partition) FindMax(ctx context.Context, from, end record.Offset, atLeast int64) (logio.FoundOffset, error) {
	found, err := p.findMax(ctx, from, end, atLeast)
	if errors.Is(err, objstore.ErrNotFound) { // deleted since this manifest
		if _, err = p.Refresh(ctx); err == nil {
			found, err = p.findMax(ctx, from, end, atLeast)
		}
	}
	return found, storageError(err)
}

func (p *Partition) findMax(ctx context.Context, from, end record.Offset, atLeast int64) (logio.FoundOffset, error) {
	m, err := p.known(ctx, end-1)
	if err != nil {
		return none(), err
	}
	s := maxTimestampSearch{p: p, from: max(from, m.Start()), end: end, best: none()}
	s.best.Offset, s.best.Timestamp = end, max(atLeast, 0) // only a newer record, or an equal one at a lower offset, is of interest
	for _, g := range m.Pages {
		s.add(searchCandidate{base: g.Base, next: g.Last + 1, top: g.MaxTimestamp, look: func(ctx context.Context) error { return s.page(ctx, g) }})
	}
	s.entries(m.Entries)
	// best starts as a bound with epoch -1. If it still has that epoch, no record was found.
	if err := s.run(ctx); err != nil || s.best.Epoch < 0 {
		return none(), err
	}
	return s.best, nil
}

// maxTimestampSearch is a best-first search for the record with the greatest timestamp. It always
// examines the part of the log with the greatest upper bound, until no other part can have a newer
// record than the best one so far. Examining a page adds its entries as candidates, and examining
// an entry adds its chunks.
type maxTimestampSearch struct {
	p         *Partition
	from, end record.Offset
	best      logio.FoundOffset
	suspects  []searchCandidate
}

// searchCandidate is a part of the log that may have the newest record.
type searchCandidate struct {
	base, next record.Offset
	top        int64 // no record in it is newer
	look       func(context.Context) error
}

func (s *maxTimestampSearch) add(x searchCandidate) {
	if x.next > s.from && x.base < s.end && x.top >= 0 {
		s.suspects = append(s.suspects, x)
	}
}

func (s *maxTimestampSearch) run(ctx context.Context) error {
	for len(s.suspects) > 0 {
		first := 0
		for i, x := range s.suspects {
			if x.top > s.suspects[first].top {
				first = i
			}
		}
		x := s.suspects[first]
		s.suspects = slices.Delete(s.suspects, first, first+1)
		// x has the greatest bound of all candidates, so none of them can improve the result.
		if x.top < s.best.Timestamp {
			return nil
		}
		if x.top == s.best.Timestamp && x.base > s.best.Offset {
			continue // of equal timestamps, the first record counts
		}
		if err := x.look(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (s *maxTimestampSearch) page(ctx context.Context, g manifest.Page) error {
	list, err := s.p.page(ctx, g)
	if err == nil {
		s.entries(list)
	}
	return err
}

func (s *maxTimestampSearch) entries(list []manifest.Entry) {
	for i := range list {
		e := &list[i]
		s.add(searchCandidate{base: e.Base, next: e.Next(), top: e.MaxTimestamp, look: func(ctx context.Context) error { return s.entry(ctx, e) }})
	}
}

func (s *maxTimestampSearch) entry(ctx context.Context, e *manifest.Entry) error {
	x, err := s.p.indexOf(ctx, e)
	if err != nil {
		return err
	}
	x = x.small
	for c := range x.chunks {
		lo, hi := x.blockRange(c)
		one := searchCandidate{base: x.blocks[lo].Base, next: chunkEnd(e, x, c), top: -1,
			look: func(ctx context.Context) error { return s.chunk(ctx, e, x, c) }}
		for _, b := range x.blocks[lo:hi] {
			one.top = max(one.top, b.MaxTimestamp)
		}
		s.add(one)
	}
	return nil
}

func (s *maxTimestampSearch) chunk(ctx context.Context, e *manifest.Entry, x *index, c int) error {
	body, release, err := s.p.searchedChunk(ctx, e, x, c)
	if err != nil {
		return err
	}
	defer release()
	var batches []record.Batch
	for b, err := range record.Batches(body) {
		if err != nil {
			return fmt.Errorf("read %s: %w", e.Key, err)
		}
		batches = append(batches, b)
	}
	at, ms, epoch, err := record.Newest(ctx, batches, s.from, s.end)
	if ms > s.best.Timestamp || ms == s.best.Timestamp && at < s.best.Offset {
		s.best = logio.FoundOffset{Offset: at, Timestamp: ms, Epoch: epoch}
	}
	return err
}
