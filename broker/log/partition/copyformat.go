package partition

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"tidewater/broker/log/segment"
	"tidewater/internal/record"
	"tidewater/internal/wire"
)

// The messages with which a replica copies segments from another one: a request, and a stream of
// frames as the answer (docs/formats/segment-copy.md).
const (
	copyMagic   = "TWCP"
	copyVersion = 1
	// frameBytesMax limits the length that a frame may declare: the largest entry and some room.
	frameBytesMax = segment.ChunkBytesMax
	// copyBytesGoal is how many bytes of entries a frame has, unless one entry is larger. The receiver
	// writes a frame at once.
	copyBytesGoal = 1 << 20
)

// copyRequest asks for the entries from one up to the last one of a RaftSnapshot, both inclusive.
// The other replica sends those that it has on its disk.
type copyRequest struct {
	from, to record.Index
}

func (r copyRequest) encode() []byte {
	b := append([]byte(nil), copyMagic...)
	b = binary.BigEndian.AppendUint16(b, copyVersion)
	b = binary.BigEndian.AppendUint16(b, copyVersion)
	b = binary.BigEndian.AppendUint64(b, uint64(r.from))
	b = binary.BigEndian.AppendUint64(b, uint64(r.to))
	return seal(b)
}

func decodeCopyRequest(data []byte) (copyRequest, error) {
	const what = "request for segments"
	f, err := unseal(what, data, copyMagic, copyVersion)
	if err != nil {
		return copyRequest{}, err
	}
	r := copyRequest{from: record.Index(f.Uint64()), to: record.Index(f.Uint64())}
	if err := f.end(what); err != nil {
		return r, err
	}
	if r.from == 0 || r.to == 0 {
		return r, fmt.Errorf("%w: %s: entries %d to %d", ErrCorrupt, what, r.from, r.to)
	}
	return r, nil
}

type frameKind uint8

const (
	// frameBegin: the first entry of the copy. It may be later than the request says: what is missing
	// is in the bucket, or was deleted.
	frameBegin frameKind = 1
	// frameEntries: entries that follow those before.
	frameEntries frameKind = 2
	// frameSeal: the sender's segment ends here. The producer snapshot at its end follows, empty if
	// there is none.
	frameSeal frameKind = 3
	// frameEnd: the copy is complete.
	frameEnd frameKind = 4
	// framePiece: what compaction has left of the next entries. It may begin before the entry that was
	// asked for, and end after the last one.
	framePiece frameKind = 5
)

// copyFrame is one frame of the stream.
type copyFrame struct {
	kind frameKind
	// first is the first entry of a copy, and base the offset of its first record.
	first record.Index
	base  record.Offset

	entries []segment.Entry
	piece   segment.CompactedRange

	next     record.Offset // end of a sealed segment
	snapshot []byte
}

// frameHeadBytes: kind (1), zeros (3), payload length (4), its CRC-32C (4).
const frameHeadBytes = 12

func writeFrame(w io.Writer, f *copyFrame) error {
	b := make([]byte, frameHeadBytes, frameHeadBytes+64)
	b[0] = byte(f.kind)
	switch f.kind {
	case frameBegin:
		b = binary.BigEndian.AppendUint16(b, copyVersion)
		b = binary.BigEndian.AppendUint16(b, copyVersion)
		b = binary.BigEndian.AppendUint64(b, uint64(f.first))
		b = binary.BigEndian.AppendUint64(b, uint64(f.base))
	case frameEntries:
		b = binary.BigEndian.AppendUint64(b, uint64(f.entries[0].Index))
		b = binary.BigEndian.AppendUint32(b, uint32(len(f.entries)))
		for i := range f.entries {
			e := &f.entries[i]
			b = binary.BigEndian.AppendUint64(b, e.Term)
			b = binary.BigEndian.AppendUint32(b, uint32(len(e.Data)))
			b = append(b, e.Data...)
		}
	case framePiece:
		for _, n := range []uint64{uint64(f.piece.First), uint64(f.piece.Last), f.piece.LastTerm, uint64(f.piece.Base), uint64(f.piece.Next)} {
			b = binary.BigEndian.AppendUint64(b, n)
		}
		for _, one := range f.piece.Batches {
			b = append(b, one...)
		}
	case frameSeal:
		b = binary.BigEndian.AppendUint64(b, uint64(f.next))
		b = append(b, f.snapshot...)
	}
	binary.BigEndian.PutUint32(b[4:], uint32(len(b)-frameHeadBytes))
	binary.BigEndian.PutUint32(b[8:], crc32.Checksum(b[frameHeadBytes:], crc32.MakeTable(crc32.Castagnoli)))
	if _, err := w.Write(b); err != nil {
		return fmt.Errorf("write copy of segments: %w", err)
	}
	return nil
}

// readFrame reads the next frame. It never returns io.EOF, since a complete stream ends with
// frameEnd.
func readFrame(r io.Reader) (copyFrame, error) {
	var head [frameHeadBytes]byte
	if _, err := io.ReadFull(r, head[:]); err != nil {
		return copyFrame{}, cutShort(err)
	}
	n := int64(binary.BigEndian.Uint32(head[4:]))
	if n > frameBytesMax {
		return copyFrame{}, fmt.Errorf("%w: copy of segments: frame of %d bytes, at most %d", ErrCorrupt, n, int64(frameBytesMax))
	}
	// Allocate memory for what arrives, not for what the frame declares. But doubling up to the end
	// would allocate four times the frame.
	var body bytes.Buffer
	if _, err := io.CopyN(&body, r, n/8); err != nil {
		return copyFrame{}, cutShort(err)
	}
	body.Grow(int(n-n/8) + bytes.MinRead)
	if _, err := io.CopyN(&body, r, n-n/8); err != nil {
		return copyFrame{}, cutShort(err)
	}
	if got, want := crc32.Checksum(body.Bytes(), crc32.MakeTable(crc32.Castagnoli)), binary.BigEndian.Uint32(head[8:]); got != want {
		return copyFrame{}, fmt.Errorf("%w: copy of segments: frame's CRC-32C is %08x, expected %08x", ErrCorrupt, got, want)
	}
	return decodeFrame(frameKind(head[0]), body.Bytes())
}

func cutShort(err error) error {
	if errors.Is(err, io.EOF) {
		err = io.ErrUnexpectedEOF
	}
	return fmt.Errorf("read copy of segments: %w", err)
}

func decodeFrame(kind frameKind, body []byte) (copyFrame, error) {
	const what = "copy of segments"
	c := copyFrame{kind: kind}
	f := fields{wire.NewReader(body)}
	invalid := false
	switch kind {
	case frameBegin:
		version, least := f.Uint16(), f.Uint16()
		if least > copyVersion {
			return c, fmt.Errorf("%w: %s has version %d and needs a reader of version %d, this one has %d", ErrVersion, what, version, least, copyVersion)
		}
		c.first, c.base = record.Index(f.Uint64()), record.Offset(f.Int64())
		invalid = c.first == 0 || c.base < 0
	case frameEntries:
		first := record.Index(f.Uint64())
		n := f.Count32(12)
		c.entries = make([]segment.Entry, 0, n)
		for i := range n {
			e := segment.Entry{Index: first + record.Index(i), Term: f.Uint64()}
			if data := f.Take(int(f.Uint32())); len(data) > 0 {
				e.Data = data
			}
			c.entries = append(c.entries, e)
		}
		invalid = n == 0 || first == 0
	case framePiece:
		c.piece = segment.CompactedRange{First: record.Index(f.Uint64()), Last: record.Index(f.Uint64()), LastTerm: f.Uint64(),
			Base: record.Offset(f.Int64()), Next: record.Offset(f.Int64())}
		for b, err := range record.Batches(f.Rest()) {
			if err != nil {
				return c, fmt.Errorf("%w: %s: piece of entries %d to %d: %w", ErrCorrupt, what, c.piece.First, c.piece.Last, err)
			}
			c.piece.Batches = append(c.piece.Batches, b)
		}
		invalid = c.piece.First == 0 || c.piece.Last < c.piece.First || c.piece.Base < 0 || c.piece.Next < c.piece.Base
	case frameSeal:
		c.next = record.Offset(f.Int64())
		c.snapshot = f.Rest()
		invalid = c.next < 0
	case frameEnd:
	default:
		return c, fmt.Errorf("%w: %s: frame of kind %d", ErrVersion, what, kind)
	}
	if invalid {
		f.Fail("numbers that no sender writes")
	}
	return c, f.end(what)
}
