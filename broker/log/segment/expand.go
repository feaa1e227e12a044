package segment

import (
	"context"
	"errors"
	"fmt"

	"tidewater/broker/log/shared"
	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// Expansion copies a segment with references to another disk, which lacks the shared files. The
// copy has the same name, and the batches in place of the references. It has one caller.
type Expansion struct {
	from Config
	out  *Log
	pos  int64 // of the next chunk to copy
}

// NewExpansion begins the copy of a segment of the log that from describes, to the same path on
// another disk. It removes an earlier copy.
func NewExpansion(from Config, in Info, to disk.FS) (*Expansion, error) {
	cfg := Config{FS: to, Dir: from.Dir, Identity: from.Identity, SegmentBytes: SegmentBytesMax}
	out := &Log{cfg: cfg, cache: NewCache(1, 1).forLog(), end: Position{Index: in.First - 1, Next: in.Base}, anchored: true, whole: true}
	return &Expansion{from: from, out: out, pos: headerBytes}, out.remove(in.Name)
}

// Advance copies the chunks that the segment has now and the copy lacks, durably. It seals the copy
// if the segment is sealed. A damaged batch stays damaged in the copy, so that it can be repaired
// there. An error is final, and fs.ErrNotExist if the segment was removed. No file stays open.
func (x *Expansion) Advance(ctx context.Context, in Info) error {
	name := x.out.Path(in)
	defer x.out.cache.forget(name)
	if err := x.advance(ctx, name, in); err != nil {
		return errors.Join(err, x.out.Close())
	}
	return nil
}

func (x *Expansion) advance(ctx context.Context, name string, in Info) error {
	f, err := x.from.FS.Open(name)
	if err != nil {
		return err
	}
	defer f.Close() // only read
	w := &walker{file: f, name: name, size: in.Bytes, ahead: scanWindowBytes, shared: x.from.Shared, pos: x.pos, next: x.out.end.Next}
	if w.fileSum, err = x.out.readFileSum(f, in); err != nil {
		return err
	}
	for w.pos < w.size {
		if err := ctx.Err(); err != nil {
			return err
		}
		if err := x.chunk(w); err != nil {
			return err
		}
	}
	x.pos = w.pos
	if !in.Sealed {
		return x.out.Sync()
	}
	if x.out.active != nil {
		x.out.active.info.Cleaned = in.Cleaned
	}
	return x.out.Roll()
}

// chunk copies the chunk at the walker's position, and moves past it.
func (x *Expansion) chunk(w *walker) error {
	if err := w.header(); err != nil {
		return err
	}
	c := w.chunk
	batches, err := w.batches(&c, func(header record.Batch, at shared.Location) (record.Batch, error) {
		b, err := w.fetch(header, at, disk.Alloc)
		if errors.Is(err, errReferred) {
			// Zeros do not match the CRC in the header.
			return append(header, make([]byte, header.Size()-record.HeaderBytes)...), nil
		}
		return b, err
	})
	if err != nil {
		return err
	}
	entries, err := c.entries(batches)
	if err != nil {
		return fmt.Errorf("%s: %w", w.name, err)
	}
	if err := x.out.Append(entries); err != nil {
		return err
	}
	w.pos, w.end, w.next = c.end(), 0, c.next
	return nil
}
