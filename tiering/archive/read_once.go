package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync/atomic"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// The log knows the size and the checksum of the batches that it has written (Segment.Extents). Key
// and header of an object follow from these, so the batches are read only into the request. They
// are checked on the way, and their index is built.
//
// A batch that fails its check is not sent. The request is then incomplete, and the store creates
// no object.

// nextExtent returns the batches of the next object, which begins at from and ends at limit at the
// latest. ok is false if the extents do not describe such an object.
func nextExtent(extents []logio.Extent, from, limit record.Offset, bytesGoal int64) (e logio.Extent, ok bool) {
	first := slices.IndexFunc(extents, func(e logio.Extent) bool { return e.Base == from })
	if first < 0 {
		return e, false
	}
	// An object ends only between extents, so it may be a little longer than the goal.
	bytesMax := bytesGoal + bytesGoal/4
	e = extents[first]
	for _, next := range extents[first+1:] {
		if e.Bytes >= bytesGoal || next.Base != e.Next || next.Next > limit || e.Bytes+next.Bytes > bytesMax {
			break
		}
		e = e.Join(next)
	}
	return e, e.Next <= limit && e.Bytes <= bytesMax
}

// storeNext stores the next object of a segment. The arguments are those of storeHeld.
func (p *Partition) storeNext(ctx context.Context, s Segment, least, from, limit record.Offset) (u upload, err error) {
	if from < p.suspectEnd {
		return p.storeHeld(ctx, least, from, limit)
	}
	if e, ok := nextExtent(s.Extents, from, limit, p.cfg.ObjectBytesMax); ok {
		u, err = p.storeExtent(ctx, e)
	} else {
		// End where the next extent begins, so that the objects from there on need no memory.
		if next := slices.IndexFunc(s.Extents, func(e logio.Extent) bool { return e.Base > from }); next >= 0 {
			limit = min(limit, s.Extents[next].Base)
		}
		u, err = p.storeHeld(ctx, least, from, limit)
	}
	// If the segment is to blame, check its rest before it is sent. A damaged one would otherwise be
	// sent up to its damage with each attempt, and a wrong extent would stop the archive.
	if errors.Is(err, record.ErrCorrupt) || errors.Is(err, logio.ErrStorage) || errors.Is(err, objstore.ErrChanged) {
		p.suspectEnd = s.Next
	}
	return u, err
}

// storeExtent stores the batches of an extent as an object, and then its index.
func (p *Partition) storeExtent(ctx context.Context, e logio.Extent) (upload, error) {
	h, err := p.history(ctx, e.Base, e.Next)
	if err != nil {
		return upload{}, err
	}
	if e.Epoch == logio.EpochUnknown && len(h.Epochs) > 0 {
		e.Epoch = h.Epochs[len(h.Epochs)-1].Epoch // the history ends with the last batch
	}
	name := p.w.NextName()
	key, header := p.cfg.Dir.Announce(e, name)
	// Each attempt of the request reads from the start, perhaps in another goroutine. The first one
	// that has checked all batches leaves its builder here.
	var built atomic.Pointer[manifest.SegmentBuilder]
	body := objstore.Stream{Size: int64(len(header)) + e.Bytes, CRC: record.JoinSums(manifest.CRC(header), e.CRC, e.Bytes)}
	body.Open = func(ctx context.Context) io.ReadCloser {
		b := &manifest.SegmentBuilder{Dir: p.cfg.Dir, Base: e.Base, Limit: e.Next}
		return &segmentReader{ctx: ctx, source: p.cfg.Source, current: header, next: e.Base, end: e.Next, check: func(batch []byte) error {
			if err := b.Add(batch); err != nil || b.Next() < e.Next {
				return err
			}
			if got := b.Extent(); got != e {
				return fmt.Errorf("%w: the batches are %+v, and the log has written %+v", objstore.ErrChanged, got, e)
			}
			built.CompareAndSwap(nil, b)
			return nil
		}}
	}
	p.cfg.Limiter.charge(e.Bytes)
	if err := manifest.PutNewStream(ctx, p.cfg.Store, key, body); err != nil {
		return upload{}, fmt.Errorf("archive %s-%d: %w", p.cfg.Dir.Topic, p.cfg.Dir.ID.Partition, err)
	}
	b := built.Load()
	if b == nil {
		return upload{}, fmt.Errorf("upload %s: the store has confirmed it before it was sent", key)
	}
	_, index, entry := b.Finish(name, h.index())
	return upload{entry: entry, epochs: h.Epochs}, manifest.PutNew(ctx, p.cfg.Store, entry.Index, index)
}
