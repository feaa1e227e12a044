package partition

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"runtime"
	"sync"

	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// decompressionLimiter limits how many batches of clients are decompressed at once, in all
// partitions of a broker. A batch of 6 kB can hold 190 MB, and any producer can send many of them.
// Clients take turns, so nobody waits for all batches of another client. Small bodies do not wait
// for large ones at all. No client gets all turns, because one batch can take many seconds.
type decompressionLimiter struct {
	small *fair.Capped // bodies of up to record.PromptBytes
	large *fair.Capped
	// readers keep their buffers, at most record.PromptBytes for each place in small.
	readers *sync.Pool
	// See LimitBodies.
	bodyMax   int64
	exhausted func() bool
}

// largeDecompressionsMax is how many large bodies of a client are read at once. Most need little
// memory, and package record has a limit for those that need more.
const largeDecompressionsMax = 2

func newDecompressionLimiter() decompressionLimiter {
	cores := int64(runtime.GOMAXPROCS(0)) // more turns would not be faster
	return decompressionLimiter{
		small:   fair.NewTurns(cores+1, cores),
		large:   fair.NewTurns(largeDecompressionsMax+1, largeDecompressionsMax),
		bodyMax: record.DecompressedBytesMax, exhausted: func() bool { return false },
		readers: &sync.Pool{New: func() any { return new(record.Reader) }},
	}
}

// LimitBodies limits the decompressed bytes of a client's batch. While exhausted reports true,
// bodies above record.PromptBytes get a retriable error. Call it before the first append.
func (b *Budget) LimitBodies(bytes int64, exhausted func() bool) {
	b.decompressionLimiter.bodyMax, b.decompressionLimiter.exhausted = min(bytes, record.DecompressedBytesMax), exhausted
}

var errLargeBody = fmt.Errorf("%w: its memory is exhausted, and the batch has over %d MiB when decompressed: send smaller batches, or try again later",
	logio.ErrBusy, record.PromptBytes>>20)

// bodyMax returns the limit for an append. A link cannot send smaller batches than its source has.
func (b *Budget) bodyMax(r logio.AppendRequest) int64 {
	if r.Mirrored || r.Internal {
		return record.DecompressedBytesMax
	}
	return b.decompressionLimiter.bodyMax
}

// contentReader gets a batch's records: their heads, and the decompressed bytes, nil if these are
// too large. Errors of the batch are in the Reader after the loop.
type contentReader func(r *record.Reader, body []byte, heads iter.Seq[*record.Record]) error

// open decompresses the batch of an append, and calls read once. If read compresses the records,
// an uncompressed batch also needs a turn.
func (b *Budget) open(r logio.AppendRequest, compresses bool, read contentReader) error {
	o := &b.decompressionLimiter
	var err error
	// A batch has a Reader of the pool only during its turn. Any number of batches can wait, and
	// each would keep a buffer.
	small := func() {
		reader := o.readers.Get().(*record.Reader)
		err = readSmall(reader, r.Batch, read)
		reader.Release()
		o.readers.Put(reader)
	}
	switch {
	case len(r.Batch) > record.HeaderBytes+record.PromptBytes && b.refusesLarge(r):
		err = errLargeBody
	case r.Batch.Codec() == record.None && !compresses: // needs no buffer
		fair.Compute(r.Client, func() { err = readSmall(new(record.Reader), r.Batch, read) })
	case r.Internal: // the broker's own batches may come from a loop that must not wait
		small()
	case r.Batch.Codec() == record.None && len(r.Batch) > record.HeaderBytes+record.PromptBytes:
		err = record.ErrLarge
	default:
		o.small.Compute(context.Background(), r.Client, small)
	}
	if errors.Is(err, record.ErrLarge) {
		o.large.Compute(context.Background(), r.Client, func() { err = b.readLarge(r, read) })
	}
	return err
}

// refusesLarge reports whether a body above record.PromptBytes has to wait. Its copies are in no
// pool: here, in the upload of tails, and in the table worker that reads it next.
func (b *Budget) refusesLarge(r logio.AppendRequest) bool {
	return !r.Mirrored && !r.Internal && b.decompressionLimiter.exhausted()
}

// readLarge calls read for a body above record.PromptBytes.
func (b *Budget) readLarge(r logio.AppendRequest, read contentReader) error {
	if b.refusesLarge(r) {
		return errLargeBody
	}
	reader := new(record.Reader)
	err := read(reader, nil, reader.LargeHeads(r.Batch, b.bodyMax(r)))
	if err == nil && !r.Mirrored && r.Batch.LooksTooLarge() { // tables and compaction could not read it
		return errZstdHeaders
	}
	return err
}

// readSmall calls read, or returns record.ErrLarge if the body exceeds record.PromptBytes.
func readSmall(reader *record.Reader, b record.Batch, read contentReader) error {
	if err := reader.Reset(b, record.PromptBytes); errors.Is(err, record.ErrLarge) {
		return err
	}
	return read(reader, reader.Body(), reader.HeadsLeft())
}
