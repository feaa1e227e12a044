package logio

import "tidewater/internal/record"

// ReadAhead keeps what a read has got from the disk behind its last batch. A caller that reads a
// log in order passes the same one to each read, and then no block is read twice. The zero value is
// empty. Only the log uses the fields.
type ReadAhead struct {
	// File and FileSum identify the segment file.
	File    string
	FileSum uint32
	// Next is the offset of the batch that follows. Position is its place in the file, or the end of
	// the chunk before it. ChunkEnd is the end of the batches in that chunk.
	Next               record.Offset
	Position, ChunkEnd int64
	// Blocks is the content of the file from the block with Position on.
	Blocks []byte
}
