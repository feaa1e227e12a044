package partition

import (
	"context"
	"errors"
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
// for large ones at all.
type decompressionLimiter struct {
	small *fair.Limit // bodies of up to record.PromptBytes
	large *fair.Limit
	// readers keep their buffers, at most record.PromptBytes for each place in small.
	readers *sync.Pool
}

// largeDecompressionsMax is how many large bodies are read at once. Most need little memory, and
// package record has a limit for those that need more.
const largeDecompressionsMax = 2

func newDecompressionLimiter() decompressionLimiter {
	return decompressionLimiter{
		small:   fair.New(fair.Config{Max: int64(runtime.GOMAXPROCS(0))}), // more would not be faster
		large:   fair.New(fair.Config{Max: largeDecompressionsMax}),
		readers: &sync.Pool{New: func() any { return new(record.Reader) }},
	}
}

// contentReader gets a batch's records: their heads, and the decompressed bytes, nil if these are
// too large. Errors of the batch are in the Reader after the loop.
type contentReader func(r *record.Reader, body []byte, heads iter.Seq[*record.Record]) error

// open decompresses the batch of an append, and calls read once.
func (b *Budget) open(r logio.AppendRequest, read contentReader) error {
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
	case r.Batch.Codec() == record.None: // needs no buffer, and read may wait for a compressor
		err = readSmall(new(record.Reader), r.Batch, read)
	case r.Internal: // the broker's own batches may come from a loop that must not wait
		small()
	default:
		inTurn(o.small, r.Client, small)
	}
	if errors.Is(err, record.ErrLarge) {
		reader := new(record.Reader)
		inTurn(o.large, r.Client, func() { err = read(reader, nil, reader.LargeHeads(r.Batch)) })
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

// inTurn calls work when the client has a place.
func inTurn(l *fair.Limit, c fair.Client, work func()) {
	var place fair.Share
	l.Join(&place, c)
	defer place.Leave()
	place.Take(context.Background(), 1, 1)
	work()
}
