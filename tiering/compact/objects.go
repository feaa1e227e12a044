package compact

import (
	"context"
	"fmt"
	"slices"

	"tidewater/internal/logio"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
)

const (
	// readBytes is about the size of one request for a segment's batches.
	readBytes = 4 << 20
	// paceBytes is the work between two calls of Config.Pace.
	paceBytes = 128 << 10
)

// entriesFrom returns the entry with an offset and its successors in the same page, or in the
// manifest itself. It skips those below the log start, where the entries may have gaps.
func (p *cleanerRun) entriesFrom(ctx context.Context, m *manifest.Manifest, at record.Offset) ([]manifest.Entry, error) {
	at = max(at, m.LogStart, p.cleaner.LogStart)
	list := m.Entries
	if i := slices.IndexFunc(m.Pages, func(g manifest.Page) bool { return g.Last >= at }); i >= 0 {
		if g := m.Pages[i]; g.Key != p.page.key {
			entries, err := manifest.ReadPage(ctx, p.cfg.Store, g)
			if err != nil {
				return nil, err
			}
			p.page.key, p.page.entries = g.Key, entries
		}
		list = p.page.entries
	}
	for len(list) > 0 && list[0].Last < at {
		list = list[1:]
	}
	return list, nil
}

// readIndex returns the index of an entry. An entry without one counts as a single block.
func readIndex(ctx context.Context, store objstore.Store, e *manifest.Entry) (*manifest.Index, error) {
	if e.Index == "" {
		return &manifest.Index{Blocks: []manifest.Block{{Base: e.Base, CRC: e.CRC}}}, nil
	}
	return manifest.ReadIndex(ctx, store, e)
}

// scan calls fn for each batch of a segment, and returns the segment's index. It checks every block
// before fn gets a batch of it: a damaged key could remove the only value of another one.
func (p *cleanerRun) scan(ctx context.Context, e *manifest.Entry, fn func(record.Batch) error) (*manifest.Index, error) {
	x, err := readIndex(ctx, p.cfg.Store, e)
	if err != nil {
		return nil, err
	}
	position := func(block int) int64 {
		if block < len(x.Blocks) {
			return x.Blocks[block].Position
		}
		return e.Length
	}
	var data []byte // read and not used yet
	next := e.Base
	for i, block := range x.Blocks {
		if len(data) == 0 {
			end := i + 1
			for end < len(x.Blocks) && position(end)-position(i) < readBytes {
				end++
			}
			length := position(end) - position(i)
			if data, err = p.cfg.Store.Get(ctx, e.Key, e.Position+position(i), length); err != nil {
				return nil, err
			}
			if p.cfg.Counters.Read.Add(length); int64(len(data)) != length {
				return nil, fmt.Errorf("read %s: %w: got %d bytes, want %d", e.Key, manifest.ErrCorrupt, len(data), length)
			}
		}
		size := position(i+1) - position(i)
		if err := p.cfg.Pace(ctx, size); err != nil {
			return nil, err
		}
		if sum := manifest.CRC(data[:size]); sum != block.CRC {
			return nil, fmt.Errorf("read %s: %w: block at offset %d has CRC-32C %08x, the index says %08x",
				e.Key, manifest.ErrCorrupt, block.Base, sum, block.CRC)
		}
		// A block can have hundreds of batches that take a second each.
		next, err = scanBlock(data[:size], next, func(b record.Batch) error {
			if err := ctx.Err(); err != nil {
				return err
			}
			return fn(b)
		})
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", e.Key, err)
		}
		data = data[size:]
	}
	if next != e.Next() {
		return nil, fmt.Errorf("read %s: %w: its batches end at offset %d, the manifest says %d", e.Key, manifest.ErrCorrupt, next, e.Next())
	}
	return x, nil
}

// scanBlock calls fn for the batches of a block that begins at an offset, and returns its end.
func scanBlock(block []byte, at record.Offset, fn func(record.Batch) error) (record.Offset, error) {
	for b, err := range record.Batches(block) {
		if err == nil && b.BaseOffset() != at {
			err = fmt.Errorf("%w: batch begins at offset %d, want %d", manifest.ErrCorrupt, b.BaseOffset(), at)
		}
		if err == nil {
			err = fn(b)
		}
		if err != nil {
			return at, err
		}
		at = b.NextOffset()
	}
	return at, nil
}

// output collects what is left of batches, and stores it in objects of a bounded size.
type output struct {
	cfg     *Config
	to      *archive.Rewrite
	atBase  []byte // the producer state before the batches, if it is known
	batches [][]byte
	bytes   int64 // of batches
	written int64
}

// add adds what is left of batch b, nil for nothing. Removed batches that follow each other become
// one hole if they have the same leader epoch, as on a disk.
func (o *output) add(ctx context.Context, b, left record.Batch, epochs []logio.EpochStart) error {
	if n := len(o.batches); left == nil && n > 0 {
		if h := record.Batch(o.batches[n-1]); h.Hole() && h.Epoch() == b.Epoch() && b.NextOffset()-h.BaseOffset() <= record.HoleOffsetsMax {
			o.batches[n-1] = b.HoleFrom(h.BaseOffset())
			return nil
		}
	}
	if left == nil {
		left = b.HoleFrom(b.BaseOffset())
	}
	if o.bytes >= o.cfg.ObjectBytesMax {
		if err := o.store(ctx, nil, epochs); err != nil {
			return err
		}
	}
	// left may be part of a large read, which must not stay in memory.
	o.batches, o.bytes = append(o.batches, slices.Clone(left)), o.bytes+int64(len(left))
	return nil
}

// store stores the collected batches as one segment. atEnd is the producer state after them.
func (o *output) store(ctx context.Context, atEnd []byte, epochs []logio.EpochStart) error {
	for left := o.bytes; left > 0; left -= paceBytes {
		if err := o.cfg.Pace(ctx, min(left, paceBytes)); err != nil {
			return err
		}
	}
	end := record.Batch(o.batches[len(o.batches)-1]).NextOffset()
	epochs = slices.DeleteFunc(slices.Clone(epochs), func(e logio.EpochStart) bool { return e.Start >= end })
	if err := o.to.Store(ctx, o.batches, manifest.Index{Epochs: epochs, ProducersAtBase: o.atBase, ProducersAtEnd: atEnd}); err != nil {
		return err
	}
	o.cfg.Counters.Written.Add(o.bytes)
	o.written += o.bytes
	o.atBase, o.batches, o.bytes = nil, nil, 0
	return nil
}
