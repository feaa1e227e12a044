package partition

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"tidewater/broker/log/segment"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// pin keeps retention from deleting local segments that are being read.
type pin struct {
	next record.Offset // records at or above it stay
}

// ServeSegments writes to w the entries that another replica's request asks for. The copy begins
// where the request says, or later: at the first segment that local retention would keep, since the
// bucket has the older ones. The segments stay on this disk while they are being read.
func (p *Partition) ServeSegments(ctx context.Context, request []byte, w io.Writer) error {
	r, err := decodeCopyRequest(request)
	if err != nil {
		return fmt.Errorf("serve segments of %s: %w", p.Name(), err)
	}
	held := p.hold()
	defer p.letGo(held)
	if err := p.serve(ctx, r, held, w); err != nil {
		return fmt.Errorf("serve segments of %s, entries %d to %d: %w", p.Name(), r.from, r.to, err)
	}
	return nil
}

// hold pins all segments on this disk.
func (p *Partition) hold() *pin {
	p.mu.Lock()
	defer p.mu.Unlock()
	h := &pin{next: p.localStart}
	p.pins = append(p.pins, h)
	return h
}

func (p *Partition) letGo(h *pin) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.pins = slices.DeleteFunc(p.pins, func(o *pin) bool { return o == h })
}

// pinned returns the lowest offset that must stay on this disk, false if nothing is pinned. It
// needs mu.
func (p *Partition) pinned() (record.Offset, bool) {
	if len(p.pins) == 0 {
		return 0, false
	}
	return slices.MinFunc(p.pins, func(a, b *pin) int { return int(min(max(a.next-b.next, -1), 1)) }).next, true
}

func (p *Partition) serve(ctx context.Context, r copyRequest, held *pin, w io.Writer) error {
	p.mu.Lock()
	closed, settings := p.closed, p.settings
	p.mu.Unlock()
	if closed {
		return fmt.Errorf("%w: %s", logio.ErrClosed, p.Name())
	}
	end, _, _ := p.segments.End()
	if end < r.to {
		// This replica is behind as well. The other one asks again later, or asks another broker.
		return fmt.Errorf("%w: segments end at entry %d", segment.ErrGap, end)
	}
	infos := p.segments.Segments()
	// Tell the other replica first where the copy begins. r.to+1 means that no segment is sent at all.
	begin := copyFrame{kind: frameBegin, first: max(r.from, r.to+1)}
	if keep := p.keepLocal(infos, settings.Tiered); keep < len(infos) && infos[keep].First <= r.to {
		begin.first = max(r.from, infos[keep].First)
		begin.base = infos[keep].Base
		infos = infos[keep:]
	} else {
		infos = nil
	}
	if err := writeFrame(w, &begin); err != nil {
		return err
	}
	// Send entries, and after the last one of a sealed segment also the seal.
	for at := begin.first; at <= r.to && len(infos) > 0; {
		if err := ctx.Err(); err != nil {
			return err
		}
		in := infos[0]
		if in.Last < at {
			infos = infos[1:]
			continue
		}
		f, last, err := p.nextFrame(at, min(in.Last, r.to))
		if errors.Is(err, segment.ErrCorrupt) {
			// Repair looks at the segment. The copy ends here, and its receiver tries again.
			p.segments.Suspect(in.Base, err)
		}
		if err != nil {
			return err
		}
		if err := writeFrame(w, &f); err != nil {
			return err
		}
		at = last + 1
		for len(infos) > 1 && infos[0].Last < last { // merged by compaction in the meantime
			infos = infos[1:]
		}
		if in = infos[0]; in.Sealed && in.Last == last {
			if err := p.serveSeal(in, w); err != nil {
				return err
			}
			p.mu.Lock()
			// This segment was sent, so retention may delete it.
			held.next = max(held.next, in.Next)
			p.mu.Unlock()
		}
	}
	return writeFrame(w, &copyFrame{kind: frameEnd})
}

// nextFrame returns a frame with entries from at on, up to to, and the last entry in it. Where
// compaction has removed batches, it returns the whole piece around at, which may go beyond to.
func (p *Partition) nextFrame(at, to record.Index) (f copyFrame, last record.Index, err error) {
	entries, err := p.segments.Entries(at, to+1, copyBytesGoal)
	if errors.Is(err, segment.ErrSparse) {
		one, err := p.segments.Piece(at)
		if err != nil {
			return f, 0, err
		}
		_, err = p.checkEpochs(one.Batches)
		return copyFrame{kind: framePiece, piece: *one}, one.Last, err
	}
	if err != nil {
		return f, 0, err
	}
	if len(entries) == 0 {
		return f, 0, fmt.Errorf("%w: no entry %d", segment.ErrGap, at)
	}
	_, err = p.checkEpochs(batchesIn(entries))
	return copyFrame{kind: frameEntries, entries: entries}, entries[len(entries)-1].Index, err
}

// batchesIn returns the data of the entries that are record batches.
func batchesIn(entries []segment.Entry) [][]byte {
	var out [][]byte
	for i := range entries {
		if isBatch(entries[i].Data) {
			out = append(out, entries[i].Data)
		}
	}
	return out
}

func (p *Partition) serveSeal(in segment.Info, w io.Writer) error {
	snapshot, err := p.snapshotAt(in.Next)
	if err != nil {
		return err
	}
	return writeFrame(w, &copyFrame{kind: frameSeal, next: in.Next, snapshot: snapshot})
}

// keepLocal returns the first segment that a new replica needs on its disk. For a tiered topic
// these are the segments that local retention keeps or that the bucket does not have.
func (p *Partition) keepLocal(infos []segment.Info, tiered bool) int {
	if !tiered || p.bucket() == nil || p.cfg.BrokerState {
		return 0
	}
	p.mu.Lock()
	o, s := p.offsets(), p.settings
	p.mu.Unlock()
	olderThan := int64(-1)
	if s.LocalRetention >= 0 {
		olderThan = p.nowMs() - s.LocalRetention.Milliseconds()
	}
	with := slices.DeleteFunc(slices.Clone(infos), func(in segment.Info) bool { return in.Base == in.Next })
	target := min(p.localTarget(with, sizes(with).bytes, o.LogStart, olderThan, s.LocalRetentionBytes), o.Archived)
	keep := slices.IndexFunc(infos, func(in segment.Info) bool { return in.Next > target })
	if keep < 0 {
		return len(infos)
	}
	return keep
}
