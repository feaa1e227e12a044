package record

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"iter"

	"tidewater/internal/limit/fair"
)

// Heads is Records for callers who want offsets and times, and to know whether there is a
// key: the Record has nothing else, and of the key's bytes none. All records are checked as
// Records does. Twenty kilobytes can hold a record of 200 MB, and anybody may send them: of
// such a body only a part is in memory at a time.
//
// Nothing else may be decompressed inside the loop. Heads yields nothing after ctx has ended, so a
// caller that finds nothing must check ctx.
func (r *Reader) Heads(ctx context.Context, b Batch) iter.Seq[*Record] {
	return func(yield func(*Record) bool) {
		if r.err = ctx.Err(); r.err != nil {
			return
		}
		err := r.Reset(b, freeHeadsBytes)
		if errors.Is(err, ErrLarge) {
			turn := headsTurns.Reserve(ctx, fair.ClientOf(ctx), 1)
			if turn == nil {
				r.err = ctx.Err()
				return
			}
			defer func() {
				r.buf, r.body = nil, nil
				turn.Release()
			}()
			err = r.Reset(b, PromptBytes)
		}
		switch {
		case errors.Is(err, ErrLarge):
			r.LargeHeads(b, DecompressedBytesMax)(yield)
		case err == nil:
			r.HeadsLeft()(yield)
		}
	}
}

// Dozens of searches by time call Heads at once. A body above freeHeadsBytes needs one of
// headsTurns, because its buffer and decoder can take twice PromptBytes. A batch of 2 kB can take
// a second, so no client gets all turns.
const freeHeadsBytes = 1 << 20

var headsTurns = fair.NewTurns(4, 2)

// noBytes is a key that is not null.
var noBytes = []byte{}

// HeadsLeft is Heads for the records after the current one. It follows a Reset.
func (r *Reader) HeadsLeft() iter.Seq[*Record] {
	return func(yield func(*Record) bool) {
		r.rec = Record{}
		for r.err == nil && r.left > 0 {
			if len(r.body) == 0 {
				claimed := r.batch.RecordCount()
				r.err = fmt.Errorf("batch at offset %d: %w: the header claims %d records, there are %d",
					r.batch.BaseOffset(), ErrCorrupt, claimed, claimed-r.left)
				return
			}
			r.left--
			if !r.decodeHead() {
				r.err = fmt.Errorf("batch at offset %d: %w: a record's fields do not fit", r.batch.BaseOffset(), ErrCorrupt)
				return
			}
			if !yield(&r.rec) {
				return
			}
		}
		if r.err == nil {
			r.Next() // says whether bytes are left over
		}
	}
}

// HeaderCount returns the number of headers of the current record in a loop over heads. Unlike
// Records, such a loop accepts more than HeadersMax.
func (r *Reader) HeaderCount() int64 { return r.headers }

// decodeHead is decode without allocations. It returns false if the record is corrupt.
func (r *Reader) decodeHead() bool {
	ms, delta, key, headers, end := headAt(r.body, 0)
	if end < 0 {
		return false
	}
	r.body, r.headers = r.body[end:], headers
	r.rec.Key = nil
	if key >= 0 {
		r.rec.Key = noBytes
	}
	return r.place(ms, delta)
}

// headAt reads the fields of the record at a position: the deltas of timestamp and offset, the
// length of the key (-1 if there is none), and the number of headers. It returns the position after
// the record, or -1 if its fields do not fit.
//
// It runs for every record that a client sends, so it works on positions and not with a cursor.
// Fields are read from b and not from a slice of the record: a field that ends after its record
// also moves the position beyond the end.
func headAt(b []byte, start int) (ms, delta, key, headers int64, end int) {
	n, at := varintAt(b, start)
	if at < 0 || n < 0 || n > int64(len(b)-at) {
		return 0, 0, 0, 0, -1
	}
	end = at + int(n)
	ms, at = varintAt(b, at+1) // after the attributes
	delta, at = varintAt(b, at)
	key, at = varintAt(b, at)
	value, at := varintAt(b, after(at, key, end))
	headers, at = varintAt(b, after(at, value, end))
	if headers != 0 {
		at = afterHeaders(b, at, headers, end)
	}
	if at != end {
		return 0, 0, 0, 0, -1
	}
	return ms, delta, key, headers, end
}

// afterHeaders returns the position after the headers of a record that ends at end, or -1 if they
// do not fit.
func afterHeaders(b []byte, at int, headers int64, end int) int {
	if at < 0 || headers < 0 || headers > int64(end-at) {
		return -1
	}
	for ; headers > 0; headers-- {
		var name, content int64
		name, at = varintAt(b, at)
		content, at = varintAt(b, after(at, name, end))
		if at = after(at, content, end); at < 0 || name < 0 { // a header has a key
			return -1
		}
	}
	return at
}

// varintAt reads a number at a position, and returns the position after it, -1 for an error. An
// error at an earlier position stays one.
func varintAt(b []byte, at int) (int64, int) {
	// Most numbers have one byte or two.
	if at >= 0 && at < len(b)-1 {
		u := uint64(b[at])
		if u < 0x80 {
			return int64(u>>1) ^ -int64(u&1), at + 1
		}
		if more := uint64(b[at+1]); more < 0x80 {
			u = u&0x7f | more<<7
			return int64(u>>1) ^ -int64(u&1), at + 2
		}
	}
	return longVarintAt(b, at)
}

func longVarintAt(b []byte, at int) (int64, int) {
	if at < 0 || at >= len(b) {
		return 0, -1
	}
	n, w := binary.Varint(b[at:])
	if w <= 0 {
		return 0, -1
	}
	return n, at + w
}

// after returns the position behind a field of n bytes at a position, of none if n is -1 for null.
func after(at int, n int64, end int) int {
	if n == -1 {
		return at
	}
	if at < 0 || n < 0 || n > int64(end-at) {
		return -1
	}
	return at + int(n)
}

// LargeHeads is Heads for a batch whose body has more than PromptBytes, or may have. A body above
// bytesMax is an error: ErrLarge, if that limit is below DecompressedBytesMax.
func (r *Reader) LargeHeads(b Batch, bytesMax int64) iter.Seq[*Record] {
	return func(yield func(*Record) bool) {
		*r = Reader{batch: b} // keeps no buffer, because stream may wait
		if r.err = r.stream(bytesMax, yield); r.streamed > bytesMax {
			r.err = tooLarge(b.Codec(), int(bytesMax))
		}
		if r.err != nil {
			r.err = fmt.Errorf("batch at offset %d: %w", b.BaseOffset(), r.err)
		}
	}
}

// StreamedBytes returns how much of a body the last loop over LargeHeads has decompressed.
func (r *Reader) StreamedBytes() int64 { return r.streamed }

func (r *Reader) stream(bytesMax int64, yield func(*Record) bool) error {
	body, done, err := r.batch.open(bytesMax)
	if err != nil {
		return err
	}
	defer done()
	counted := &io.LimitedReader{R: body, N: bytesMax + 1}
	defer func() { r.streamed = bytesMax + 1 - counted.N }()
	c := streamCursor{in: bufio.NewReader(counted)}
	for i := range r.batch.RecordCount() {
		if err := r.streamHead(&c); err != nil {
			return fmt.Errorf("%w: the header claims %d records, there are %d: %v", ErrCorrupt, r.batch.RecordCount(), i, err)
		}
		if !yield(&r.rec) {
			return nil
		}
	}
	if _, err := c.in.ReadByte(); err != io.EOF {
		return fmt.Errorf("%w: bytes after the last record", ErrCorrupt)
	}
	return nil
}

var errFields = errors.New("a record's fields do not fit")

// streamHead is decodeHead for a stream.
func (r *Reader) streamHead(c *streamCursor) error {
	c.left = 2 * binary.MaxVarintLen64 // for the length itself
	c.left = c.varint()
	c.pass(1) // attributes
	ms, delta := c.varint(), c.varint()
	r.rec = Record{}
	if c.skip() {
		r.rec.Key = noBytes
	}
	c.skip() // value
	headers := c.varint()
	r.headers = headers
	for ; headers > 0 && c.err == nil; headers-- {
		if !c.skip() {
			return errFields
		}
		c.skip()
	}
	if c.err == nil && (headers < 0 || c.left != 0 || !r.place(ms, delta)) {
		return errFields
	}
	return c.err
}

// streamCursor is cursor for a stream. err stays at the first field that does not fit.
type streamCursor struct {
	in   *bufio.Reader
	left int64 // bytes of the record
	err  error
}

// ReadByte implements io.ByteReader for varint.
func (c *streamCursor) ReadByte() (byte, error) {
	if c.left <= 0 {
		return 0, errFields
	}
	c.left--
	return c.in.ReadByte()
}

func (c *streamCursor) varint() int64 {
	if c.err != nil {
		return 0
	}
	n, err := binary.ReadVarint(c)
	c.err = err
	return n
}

func (c *streamCursor) skip() bool {
	n := c.varint()
	if n != -1 {
		c.pass(n)
	}
	return n != -1
}

func (c *streamCursor) pass(n int64) {
	if c.err == nil && (n < 0 || n > c.left) {
		c.err = errFields
	}
	for c.left -= n; n > 0 && c.err == nil; {
		some, err := c.in.Discard(int(min(n, 1<<20)))
		n -= int64(some)
		c.err = err
	}
}
