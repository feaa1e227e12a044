package translate

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/iceberg/mode"
	"tidewater/internal/limit/turns"
	"tidewater/internal/record"
	"tidewater/internal/tablefile"
)

// Twenty kilobytes can decompress to 200 MB, and many tables work at once. So this package reserves
// its memory for the job in its context (package turns).

const (
	// A batch is decompressed with a limit that begins at firstBytes, and doubles up to largeBytes.
	// Nearly all batches are smaller. For any other one, the size of the largest batch is reserved.
	firstBytes, largeBytes = 512 << 10, 8 << 20
	// Values are in memory valueCopies times: as input, as rows, and encoded.
	valueCopies = 3
	// Decoding a record can take decodeGrowth times its size.
	decodeGrowth = 20
	// A column chunk takes about chunkBytes for its builder and metadata, however few values it has.
	// In a rewrite or a replay, a writer keeps about chunksMax of them.
	chunkBytes, chunksMax = 1536, 64 << 10
	// The manifest entry of a finished file takes entryColumnBytes for each column. Those of one
	// rewrite may take entriesBytesMax.
	entryColumnBytes, entriesBytesMax = 200, 64 << 20
	// turnTimeMax is how long work that can pause keeps the turn while others wait for it.
	turnTimeMax = 500 * time.Millisecond
	// batchTurnMax is the same inside a batch, which the next round must decompress again.
	batchTurnMax = 2 * time.Second
	// scanTurnMax is the same for the caller of Records, which then fails.
	scanTurnMax = 5 * time.Second
)

var errLongTurn = errors.New("other tables wait for the memory that this read of the log needs; " +
	"try again when the broker is less busy, or raise its setting memory")

// batchReader reads batches within reserved memory. The zero value is ready. The caller calls
// release.
type batchReader struct {
	record.Reader
	// skipLarge makes a batch above largeBytes fail. beforeLarge is Config.BeforeLarge.
	skipLarge   bool
	beforeLarge func()

	limit, weightMax int // of a batch, and the largest mode.Weight so far
	memory           turns.Reservation
}

// unpack resets the reader to a batch. Its error is that of ctx; each reports those of the batch.
func (r *batchReader) unpack(ctx context.Context, b record.Batch) error {
	r.limit = max(r.limit, firstBytes)
	// Only an attempt shows the size of a batch.
	for r.Reset(b, r.limit) != nil && r.limit <= largeBytes && (r.limit < largeBytes || !r.skipLarge) {
		if r.limit *= 2; r.limit > largeBytes {
			// The wait may be long, so others get the memory of the attempts meanwhile.
			r.release()
			r.limit = record.DecompressedBytesMax
		}
		if err := r.reserve(ctx); err != nil {
			return err
		}
		if r.limit > largeBytes && r.beforeLarge != nil {
			r.beforeLarge()
		}
	}
	return nil
}

func (r *batchReader) reserve(ctx context.Context) error {
	return r.memory.Grow(ctx, int64(max(valueCopies*r.limit, decodeGrowth*min(r.weightMax, mode.RecordBytesMax))))
}

// release drops the buffer, and its reservation.
func (r *batchReader) release() {
	r.Reader, r.limit, r.weightMax = record.Reader{}, 0, 0
	r.memory.Release()
}

// each calls fn for the records of a batch in [from, to). The caller has verified the checksum, so
// a corrupt record came from the producer, and consumers cannot read it either. In that case
// unreadable is the cause, and fn has received the records before it.
func (r *batchReader) each(ctx context.Context, from, to record.Offset, fn func(*record.Record) error) (unreadable, err error) {
	last := record.Offset(-1)
	for r.Next() {
		rec := r.Record()
		// A trusted producer can repeat an offset. But the offset identifies a row, also for upserts.
		if rec.Offset <= last {
			return fmt.Errorf("%w: offset %d follows offset %d", record.ErrCorrupt, rec.Offset, last), nil
		}
		// A round ends a batch at its last offset. So it would not notice records that follow there.
		if !r.RestFits() {
			return fmt.Errorf("%w: offset %d leaves too few offsets for the rest of its batch", record.ErrCorrupt, rec.Offset), nil
		}
		last = rec.Offset
		if rec.Offset < from || rec.Offset >= to {
			continue
		}
		if weight := mode.Weight(rec); weight > r.weightMax {
			r.weightMax = weight
			if err := r.reserve(ctx); err != nil {
				return nil, err
			}
		}
		if err := fn(rec); err != nil {
			return nil, err
		}
	}
	if err := r.Err(); !errors.Is(err, record.ErrCorrupt) {
		return nil, err
	}
	return r.Err(), nil
}

// reserve covers the rows and files of a writer, and moreBytes. A round does not call it, because a
// round can end early instead (Config.Proceed).
func (w *writer) reserve(ctx context.Context, moreBytes int) error {
	entries := entryColumnBytes * len(w.files) * len(w.rows.Leaves())
	if entries > entriesBytesMax {
		return fmt.Errorf("%w: the rows need over %d files; drop unused columns of the table", tablefile.ErrRefused, len(w.files))
	}
	return w.memory.Grow(ctx, int64(entries+w.heldBytes()+(valueCopies-1)*w.rows.MemoryBytes()+chunkBytes*w.chunks()+moreBytes))
}

// chunks returns how many column chunks the writer may have after its next flush.
func (w *writer) chunks() int {
	groups := w.groups
	if w.parts != nil {
		groups += len(w.parts.tuples)
	}
	return groups * len(w.rows.Leaves())
}
