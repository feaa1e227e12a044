package segment

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"tidewater/internal/record"
)

// errFound ends a walk that has its result.
var errFound = errors.New("found")

// Find returns the offset and timestamp of the first record whose timestamp is not below ts
// (milliseconds since the Unix epoch). It reads and checks the batches from the nearest index point
// on. If batches claim timestamps that none of their records has, this can be the whole log, so the
// search ends with ctx.
func (l *Log) Find(ctx context.Context, ts int64) (record.Offset, int64, bool, error) {
	from := record.Offset(-1)
	for {
		v := l.look(func(in *Info) bool { return in.Next > from })
		if len(v.parts) == 0 {
			return 0, 0, false, nil
		}
		for i := range v.parts {
			p := &v.parts[i]
			from = p.info.Next
			if p.info.MaxTimestamp < ts || p.info.PayloadBytes == 0 {
				continue
			}
			offset, at, ok, err := l.findIn(ctx, p, ts)
			if err = l.noteDamage(p, err); errors.Is(err, errReplaced) {
				// Look again from the start of this segment, to search its replacement.
				from = p.info.Base
				break
			}
			if ok || err != nil {
				return offset, at, ok, err
			}
		}
	}
}

func (l *Log) findIn(ctx context.Context, p *logFile, ts int64) (record.Offset, int64, bool, error) {
	points, h, err := l.begin(p)
	if err != nil {
		return 0, 0, false, err
	}
	defer l.cache.release(h)
	w := l.walk(h, p, startAtTime(points, ts), scanWindowBytes)
	w.reuse = true
	var offset record.Offset
	var at int64
	var r record.Reader
	err = w.each(func(h record.Batch) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		b, err := w.whole(h) // h is invalid after this
		if err != nil {
			return err
		}
		if b.MaxTimestamp() < ts {
			return nil
		}
		var ok bool
		if offset, at, ok = findRecord(ctx, &r, b, ts); ok {
			return errFound
		}
		// None of the records has the timestamp that the batch claims, which can happen after compaction.
		// Continue with the next batch. That can take minutes, and must not keep a deleted file open.
		return cmp.Or(ctx.Err(), l.checkListed(p))
	})
	if err == errFound {
		return offset, at, true, nil
	}
	return 0, 0, false, err
}

// checkListed returns an error if the log has closed or failed, or no longer has the segment.
func (l *Log) checkListed(p *logFile) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.failed == nil && !l.lists(p) {
		return errReplaced
	}
	return l.failed
}

func findRecord(ctx context.Context, r *record.Reader, b record.Batch, ts int64) (record.Offset, int64, bool) {
	// A control batch and a batch without records have nothing that a consumer could read.
	if b.Control() || b.RecordCount() == 0 {
		return 0, 0, false
	}
	// With log append time, all records have the timestamp of the batch. If compaction has removed none
	// of them, the first record is at the base offset and nothing has to be decoded.
	if b.LogAppendTime() && b.RecordCount() == b.LastOffsetDelta()+1 {
		return b.BaseOffset(), b.MaxTimestamp(), true
	}
	for one := range r.Heads(ctx, b) {
		if one.Timestamp >= ts {
			return one.Offset, one.Timestamp, true
		}
	}
	return 0, 0, false
}

// Entries returns the entries with lo <= Index < hi in order, for a follower: at least one, and
// then up to bytesMax. Each batch is checked as in Read. At the end of the log it returns fewer, or
// none. ErrGap: lo is before the first segment. ErrSparse: the entries were compacted.
func (l *Log) Entries(lo, hi record.Index, bytesMax int) ([]Entry, error) {
	g := gatherer{lo: lo, hi: hi, left: int64(bytesMax)}
	err := l.entries(&g)
	if errors.Is(err, errReplaced) && len(g.entries) == 0 {
		// The second attempt takes a new view of the log, which has the replacement.
		err = l.entries(&g)
	}
	if len(g.entries) > 0 {
		err = nil // the read that begins there returns the error
	}
	return g.entries, err
}

func (l *Log) entries(g *gatherer) error {
	v := l.look(func(in *Info) bool { return in.Last >= g.lo })
	if len(v.parts) == 0 || g.lo >= g.hi {
		return nil
	}
	if g.lo < v.parts[0].info.First {
		return fmt.Errorf("%w: entry %d is not in the segments of %s", ErrGap, g.lo, l.cfg.Dir)
	}
	for i := range v.parts {
		if err := l.gather(&v.parts[i], g); err != nil && err != errFound {
			return l.noteDamage(&v.parts[i], err)
		}
		if g.done {
			break
		}
	}
	return nil
}

// gatherer is the state of one call of Entries.
type gatherer struct {
	lo, hi  record.Index
	left    int64
	entries []Entry
	done    bool
}

func (g *gatherer) add(e Entry) bool {
	if e.Index < g.lo {
		return true
	}
	if e.Index >= g.hi || len(g.entries) > 0 && int64(len(e.Data)) > g.left {
		g.done = true
		return false
	}
	g.left -= int64(len(e.Data))
	g.entries = append(g.entries, e)
	return true
}

func (l *Log) gather(p *logFile, g *gatherer) error {
	points, h, err := l.begin(p)
	if err != nil {
		return err
	}
	defer l.cache.release(h)
	// Begin at a chunk header: a batch does not store its index, so the index has to be counted from
	// the first entry of the chunk.
	at := startAtIndex(points, g.lo)
	w := l.walk(h, p, at, min(alignUp(p.inFile(max(g.left, 0)+indexEveryBytes)), windowBytesMax))
	for w.pos < w.size {
		if err := w.header(); err != nil {
			return err
		}
		if err := g.chunk(w); err != nil {
			return err
		}
		w.pos, w.end = w.chunk.end(), 0
		w.next = w.chunk.next
	}
	return nil
}

// chunk adds the entries of the chunk whose header w has just read: batches and other entries, by
// Index. It skips a chunk that is completely below lo.
func (g *gatherer) chunk(w *walker) error {
	c := &w.chunk
	if c.last < g.lo {
		return nil
	}
	if c.sparse {
		return fmt.Errorf("%w: %s: position %d: entries %d to %d", ErrSparse, w.name, c.pos, c.first, c.last)
	}
	others := c.others
	for index := c.first; index <= c.last; index++ {
		e := Entry{Index: index}
		if len(others) > 0 && others[0].Index == index {
			e, others = others[0], others[1:]
		} else {
			if w.pos >= w.end {
				return fmt.Errorf("%w: %s: position %d: batches end before entry %d", ErrCorrupt, w.name, w.pos, index)
			}
			h, err := w.peek()
			if err != nil {
				return err
			}
			e.Term = uint64(uint32(h.Epoch()))
			// For an entry outside the range, the batch header is enough to skip it.
			if index >= g.lo && index < g.hi {
				b, err := w.whole(h)
				if err != nil {
					return err
				}
				e.Data = b
			}
			w.skip(h)
		}
		if !g.add(e) {
			return errFound
		}
	}
	return nil
}
