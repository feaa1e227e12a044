package restore

import (
	"context"
	"fmt"
	"slices"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

// segmentBytesMax bounds one object made from tail batches, unless a single extent is larger.
const segmentBytesMax = 32 << 20

// copyTail stores contiguous pieces as segments, and appends their entries to m.
func (r *recovery) copyTail(ctx context.Context, p *Partition, m *manifest.Manifest, w *manifest.Writer, pieces []piece) error {
	for rest := pieces; len(rest) > 0; {
		n, bytes := 1, rest[0].Length
		for ; n < len(rest) && bytes+rest[n].Length <= segmentBytesMax; n++ {
			bytes += rest[n].Length
		}
		if err := r.copyPieces(ctx, p, m, w, rest[:n], bytes); err != nil {
			return err
		}
		rest = rest[n:]
	}
	return r.cfg.Work.noteCopy(p.Dir.ID, pieces)
}

// copyPieces stores pieces with a total size of bytes as one segment.
func (r *recovery) copyPieces(ctx context.Context, p *Partition, m *manifest.Manifest, w *manifest.Writer, pieces []piece, bytes int64) error {
	release, err := r.cfg.Work.reserve(ctx, bytes)
	if err != nil {
		return err
	}
	defer release()
	at := headerBytes(p.Dir)
	object := make([]byte, at+bytes)
	for _, x := range pieces {
		data := object[at:][:x.Length]
		if err := r.tail.read(ctx, &x, data); err != nil {
			return err
		}
		if err := x.checkAgain(data); err != nil {
			return err
		}
		at += x.Length
	}
	return r.store(ctx, p, m, w, object)
}

// checkAgain verifies a later read of a piece. The first read was intact, so the error does not
// count as damage in the bucket.
func (p *piece) checkAgain(data []byte) error {
	if manifest.CRC(data) != p.crc {
		return fmt.Errorf("the batches from offset %d have changed between two reads: check the disk, and try again", p.Base)
	}
	return nil
}

// tailCopy is the part of a restored log that the scratch space has, too.
type tailCopy struct {
	manifest.Span
	pieces block
}

// noteCopy records that a restored log consists of pieces at their offsets.
func (w *Workspace) noteCopy(id record.PartitionID, pieces []piece) error {
	if len(pieces) == 0 || slices.ContainsFunc(pieces, func(p piece) bool { return p.scratch < 0 }) {
		return nil
	}
	var encoded []byte
	for i := range pieces {
		encoded = pieces[i].appendTo(encoded)
	}
	b, err := w.writeBlock(encoded)
	if err != nil {
		return err
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.copies[id] = tailCopy{manifest.Span{Start: pieces[0].Base, End: pieces[len(pieces)-1].Next}, b}
	return nil
}

// limitCopy records that a restored log may have other batches from an offset on.
func (w *Workspace) limitCopy(id record.PartitionID, end record.Offset) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if c, ok := w.copies[id]; ok {
		c.End = min(c.End, end)
		w.copies[id] = c
	}
}

// Scan is log.Scan for a log that was restored with this workspace. It takes the batches of tail
// objects from the scratch space, so that the restore does not download them a second time. fn must
// not use the workspace.
func (w *Workspace) Scan(ctx context.Context, id record.PartitionID, log *remote.Partition, from, to record.Offset, fn func(record.Batch) error) error {
	w.mu.Lock()
	c := w.copies[id]
	w.mu.Unlock()
	local := manifest.Span{Start: max(from, c.Start), End: min(to, c.End)}
	if local.Start >= local.End {
		return log.Scan(ctx, from, to, fn)
	}
	if err := log.Scan(ctx, from, local.Start, fn); err != nil {
		return err
	}
	encoded, err := w.readBlock(c.pieces)
	if err != nil {
		return err
	}
	for _, p := range decodeAll(nil, encoded, decodePiece) {
		if p.Next > local.Start && p.Base < local.End {
			if err := w.scanPiece(ctx, &p, local, fn); err != nil {
				return err
			}
		}
	}
	return log.Scan(ctx, local.End, to, fn)
}

// scanPiece calls fn for the batches of a piece that overlap a span.
func (w *Workspace) scanPiece(ctx context.Context, p *piece, span manifest.Span, fn func(record.Batch) error) error {
	release, err := w.reserve(ctx, p.Length)
	if err != nil {
		return err
	}
	defer release()
	data := make([]byte, p.Length)
	if err := w.read(data, p.scratch); err != nil {
		return err
	}
	if err := p.checkAgain(data); err != nil {
		return err
	}
	for b, err := range record.Batches(data) {
		if err == nil && b.NextOffset() > span.Start && b.BaseOffset() < span.End {
			err = fn(b)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
