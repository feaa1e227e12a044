package segment

import (
	"encoding/binary"
	"fmt"
	"hash/crc32"

	"tidewater/broker/log/shared"
	"tidewater/internal/record"
)

const (
	chunkMagic = "TWCK"
	// sparseMagic begins a chunk of which compaction has left only some batches. It is no longer known
	// which entry each of them was.
	sparseMagic = "TWCS"
	// referringMagic begins a chunk with references (reference.go). Its header has referringBytes more,
	// for the size and the checksum that the batches would have in their place.
	referringMagic = "TWCX"
	referringBytes = 8
	// chunkFixedBytes is the size of a chunk header without its other entries.
	chunkFixedBytes = 104
	// otherFixedBytes is the size of another entry without its data.
	otherFixedBytes = 20
)

// chunk is the header of one chunk: what one Append wrote.
type chunk struct {
	pos          int64 // of the header in the file; block-aligned
	durable      int64 // bytes of the file that were durable when it was written
	headerBytes  int64 // fixed part and other entries
	payloadBytes int64 // batches and references, as they are in the file
	batchBytes   int64 // all batches, also those that it refers to
	batches      uint32
	payloadSum   uint32
	batchSum     uint32
	fileSum      uint32 // checksum of the file's header block
	first, last  record.Index
	lastTerm     uint64
	base, next   record.Offset
	maxTimestamp int64
	minTimestamp int64
	others       []Entry // entries that are not batches, by Index; Data views the buffer
	sparse       bool    // it covers more entries than it has
	references   bool    // it has some
	// The header does not have the rest. lastEpoch is that of the last batch, and places are those of
	// the entries in shared files.
	lastEpoch record.LeaderEpoch
	places    []shared.Location
}

// payload, payloadEnd and end return file positions: the start of the batches, the end of the
// batches, and the start of the next chunk.
func (c *chunk) payload() int64    { return c.pos + c.headerBytes }
func (c *chunk) payloadEnd() int64 { return c.payload() + c.payloadBytes }
func (c *chunk) end() int64        { return alignUp(c.payloadEnd()) }

// otherBytes returns the size of an entry in a chunk header.
func otherBytes(e Entry) int64 { return otherFixedBytes + int64(len(e.Data)) }

// put writes the header into b, which has headerBytes bytes, and its checksum.
func (c *chunk) put(b []byte) {
	copy(b, chunkMagic)
	if c.sparse {
		copy(b, sparseMagic)
	}
	binary.BigEndian.PutUint32(b[8:], c.payloadSum)
	binary.BigEndian.PutUint32(b[12:], uint32(c.headerBytes))
	binary.BigEndian.PutUint32(b[16:], uint32(c.payloadBytes))
	binary.BigEndian.PutUint32(b[20:], c.batches)
	binary.BigEndian.PutUint64(b[24:], uint64(c.pos))
	binary.BigEndian.PutUint64(b[32:], uint64(c.durable))
	binary.BigEndian.PutUint64(b[40:], uint64(c.first))
	binary.BigEndian.PutUint64(b[48:], uint64(c.last))
	binary.BigEndian.PutUint64(b[56:], c.lastTerm)
	binary.BigEndian.PutUint64(b[64:], uint64(c.base))
	binary.BigEndian.PutUint64(b[72:], uint64(c.next))
	binary.BigEndian.PutUint64(b[80:], uint64(c.maxTimestamp))
	binary.BigEndian.PutUint64(b[88:], uint64(c.minTimestamp))
	binary.BigEndian.PutUint32(b[96:], uint32(len(c.others)))
	binary.BigEndian.PutUint32(b[100:], c.fileSum)
	at := chunkFixedBytes
	if c.references {
		copy(b, referringMagic)
		binary.BigEndian.PutUint32(b[at:], uint32(c.batchBytes))
		binary.BigEndian.PutUint32(b[at+4:], c.batchSum)
		at += referringBytes
	}
	for _, e := range c.others {
		binary.BigEndian.PutUint64(b[at:], uint64(e.Index))
		binary.BigEndian.PutUint64(b[at+8:], e.Term)
		binary.BigEndian.PutUint32(b[at+16:], uint32(len(e.Data)))
		at += otherFixedBytes + copy(b[at+otherFixedBytes:], e.Data)
	}
	binary.BigEndian.PutUint32(b[4:], crc32.Checksum(b[8:c.headerBytes], castagnoli))
}

// chunkHeaderBytes returns the length of a header, as its first chunkFixedBytes claim; 0 if it is
// not a chunk header.
func chunkHeaderBytes(b []byte) int64 {
	if len(b) < chunkFixedBytes || string(b[:4]) != chunkMagic && string(b[:4]) != sparseMagic && string(b[:4]) != referringMagic {
		return 0
	}
	n := int64(binary.BigEndian.Uint32(b[12:]))
	if n < chunkFixedBytes || n > ChunkBytesMax {
		return 0
	}
	return n
}

// chunkFileSum returns the checksum of the file that a chunk header claims.
func chunkFileSum(b []byte) uint32 { return binary.BigEndian.Uint32(b[100:]) }

// decodeChunk decodes the chunk header at pos of a file. fileSum is the checksum of the file's
// header block. Others are views of b.
func decodeChunk(b []byte, pos int64, fileSum uint32) (chunk, error) {
	n := chunkHeaderBytes(b)
	if n == 0 || n > int64(len(b)) {
		return chunk{}, fmt.Errorf("%w: position %d: read %x, expected a chunk header", ErrCorrupt, pos, b[:min(len(b), 16)])
	}
	if got, want := crc32.Checksum(b[8:n], castagnoli), binary.BigEndian.Uint32(b[4:]); got != want {
		return chunk{}, fmt.Errorf("%w: position %d: chunk header CRC-32C is %08x, expected %08x", ErrCorrupt, pos, got, want)
	}
	c := chunk{
		pos:          int64(binary.BigEndian.Uint64(b[24:])),
		durable:      int64(binary.BigEndian.Uint64(b[32:])),
		headerBytes:  n,
		payloadBytes: int64(binary.BigEndian.Uint32(b[16:])),
		batches:      binary.BigEndian.Uint32(b[20:]),
		payloadSum:   binary.BigEndian.Uint32(b[8:]),
		fileSum:      chunkFileSum(b),
		sparse:       string(b[:4]) == sparseMagic,
		first:        record.Index(binary.BigEndian.Uint64(b[40:])),
		last:         record.Index(binary.BigEndian.Uint64(b[48:])),
		lastTerm:     binary.BigEndian.Uint64(b[56:]),
		base:         record.Offset(binary.BigEndian.Uint64(b[64:])),
		next:         record.Offset(binary.BigEndian.Uint64(b[72:])),
		maxTimestamp: int64(binary.BigEndian.Uint64(b[80:])),
		minTimestamp: int64(binary.BigEndian.Uint64(b[88:])),
	}
	// A valid checksum does not show that the header belongs here. These bytes could be a chunk of
	// another file, or a copy of a header inside a record.
	if c.pos != pos || c.fileSum != fileSum {
		return chunk{}, fmt.Errorf("%w: position %d: chunk says position %d of file %08x, expected file %08x", ErrCorrupt, pos, c.pos, c.fileSum, fileSum)
	}
	rest := b[chunkFixedBytes:n]
	c.batchBytes, c.batchSum = c.payloadBytes, c.payloadSum
	if c.references = string(b[:4]) == referringMagic; c.references {
		if len(rest) < referringBytes {
			return chunk{}, fmt.Errorf("%w: position %d: chunk header is cut short", ErrCorrupt, pos)
		}
		c.batchBytes, c.batchSum = int64(binary.BigEndian.Uint32(rest)), binary.BigEndian.Uint32(rest[4:])
		rest = rest[referringBytes:]
	}
	if err := c.checkFields(); err != nil {
		return chunk{}, err
	}
	return c, c.decodeOthers(rest, binary.BigEndian.Uint32(b[96:]))
}

// checkFields rejects impossible values. A matching checksum only shows that they are what was
// written.
func (c *chunk) checkFields() error {
	switch {
	case c.payloadBytes > c.batchBytes, c.batchBytes > ChunkBytesMax, c.durable < 0, c.durable > c.pos, c.base < 0, c.next < c.base,
		c.first == 0, c.last < c.first, uint64(c.last-c.first)+1 < uint64(c.batches):
		return fmt.Errorf("%w: position %d: chunk header holds impossible numbers", ErrCorrupt, c.pos)
	}
	return nil
}

func (c *chunk) decodeOthers(b []byte, count uint32) error {
	if int64(count)*otherFixedBytes > int64(len(b)) {
		return fmt.Errorf("%w: position %d: %d other entries in %d bytes", ErrCorrupt, c.pos, count, len(b))
	}
	// A sparse chunk covers more entries than it stores, so the count below does not apply to it.
	if c.sparse && count == 0 && len(b) == 0 {
		return nil
	}
	if uint64(c.batches)+uint64(count) != uint64(c.last-c.first)+1 {
		return fmt.Errorf("%w: position %d: %d batches and %d other entries, expected %d", ErrCorrupt, c.pos, c.batches, count, c.last-c.first+1)
	}
	if count > 0 {
		c.others = make([]Entry, 0, count)
	}
	for range count {
		if len(b) < otherFixedBytes {
			return fmt.Errorf("%w: position %d: other entries are cut short", ErrCorrupt, c.pos)
		}
		e := Entry{Index: record.Index(binary.BigEndian.Uint64(b)), Term: binary.BigEndian.Uint64(b[8:])}
		n := int64(binary.BigEndian.Uint32(b[16:]))
		b = b[otherFixedBytes:]
		if n > int64(len(b)) || e.Index < c.first || e.Index > c.last {
			return fmt.Errorf("%w: position %d: other entry %d of %d bytes does not fit", ErrCorrupt, c.pos, e.Index, n)
		}
		if n > 0 {
			e.Data = b[:n:n]
		}
		b = b[n:]
		c.others = append(c.others, e)
	}
	if len(b) != 0 {
		return fmt.Errorf("%w: position %d: %d bytes after the other entries", ErrCorrupt, c.pos, len(b))
	}
	return nil
}

// entries returns the entries of a chunk that is not sparse, from all its batches.
func (c *chunk) entries(batches [][]byte) ([]Entry, error) {
	// The header stores the index of each entry that is not a batch. The batches fill the remaining
	// indexes in order, and the leader epoch of a batch is its term.
	others := c.others
	entries := make([]Entry, 0, len(others)+len(batches))
	for index := c.first; index <= c.last; index++ {
		switch {
		case len(others) > 0 && others[0].Index == index:
			entries, others = append(entries, others[0]), others[1:]
		case len(batches) > 0:
			one := record.Batch(batches[0])
			entries, batches = append(entries, Entry{Index: index, Term: uint64(uint32(one.Epoch())), Data: one}), batches[1:]
		default:
			return nil, fmt.Errorf("%w: position %d: batches end before entry %d", ErrCorrupt, c.payload(), index)
		}
	}
	return entries, nil
}
