package sql

import (
	"cmp"
	"context"
	"io"
	"sync/atomic"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/file"

	"tidewater/iceberg/columns"
	"tidewater/internal/tablefile"
)

// chunks opens the column chunks of one row group.
type chunks struct {
	file      *tablefile.Parquet
	group     int
	props     *parquet.ReaderProperties
	memory    *pageMemory
	batch     int // values that are decoded at once
	cancelled *atomic.Bool
	opened    []file.ColumnChunkReader
}

func (cs *chunks) close() {
	for _, chunk := range cs.opened {
		chunk.Close()
	}
}

// open returns a cursor for a leaf of the file. Texts are not copied: one long value in a
// dictionary can be the value of a million rows.
func (cs *chunks) open(leaf int, t valueType) (*cursor, error) {
	chunk, err := cs.file.Column(cs.group, leaf, cs.props, cs.memory.reserve)
	if err != nil {
		return nil, err
	}
	cs.opened = append(cs.opened, chunk)
	switch r := chunk.(type) {
	case *file.BooleanColumnChunkReader:
		return newCursor(cs, chunk, r.ReadBatch, boolValue), nil
	case *file.Int32ColumnChunkReader:
		return newCursor(cs, chunk, r.ReadBatch, t.fromInt32), nil
	case *file.Int64ColumnChunkReader:
		return newCursor(cs, chunk, r.ReadBatch, exactValue), nil
	case *file.Float32ColumnChunkReader:
		return newCursor(cs, chunk, r.ReadBatch, func(f float32) value { return floatValue(float64(f)) }), nil
	case *file.Float64ColumnChunkReader:
		return newCursor(cs, chunk, r.ReadBatch, floatValue), nil
	case *file.ByteArrayColumnChunkReader:
		return newCursor(cs, chunk, r.ReadBatchInPage, func(b parquet.ByteArray) value { return bytesValue(b) }), nil
	case *file.FixedLenByteArrayColumnChunkReader:
		return newCursor(cs, chunk, r.ReadBatchInPage, func(b parquet.FixedLenByteArray) value {
			if t.kind == columns.Decimal {
				return t.decode(b)
			}
			return bytesValue(b)
		}), nil
	}
	return nil, errOtherType
}

// cursor reads the entries of a column chunk. Parquet has two levels for each entry, and a value
// only for the entries with the highest definition level. Outside lists and maps, an entry is a
// row.
type cursor struct {
	present     int16
	definitions []int16 // of the entries that are decoded and not yet read
	repetitions []int16
	// decode decodes more entries. At the end of the chunk there are none.
	decode func() error
	// pop reads the next value.
	pop func(*value)
}

func newCursor[T any](cs *chunks, chunk file.ColumnChunkReader, read func(int64, []T, []int16, []int16) (int64, int, error),
	convert func(T) value,
) *cursor {
	allValues, definitions, repetitions := make([]T, cs.batch), make([]int16, cs.batch), make([]int16, cs.batch)
	var values []T
	c := &cursor{present: chunk.Descriptor().MaxDefinitionLevel()}
	c.pop = func(v *value) { *v, values = convert(values[0]), values[1:] }
	c.decode = func() error {
		if cs.cancelled.Load() { // one row can have billions of entries
			return context.Canceled
		}
		clear(allValues) // an old text would keep the buffer of its page
		entries, n, err := read(int64(cs.batch), allValues, definitions, repetitions)
		values, c.definitions, c.repetitions = allValues[:n], definitions[:entries], repetitions[:entries]
		return cmp.Or(err, chunk.Err())
	}
	return c
}

// peek returns the levels of the next entry. At the end of the chunk, they are those of a NULL
// that begins a row. peek ends the validity of the bytes that were read.
func (c *cursor) peek() (definition, repetition int16, err error) {
	if len(c.definitions) == 0 {
		if err := c.decode(); err != nil || len(c.definitions) == 0 {
			return 0, 0, err
		}
	}
	return c.definitions[0], c.repetitions[0], nil
}

// read reads the next entry. Its bytes are valid until the next call.
func (c *cursor) read(v *value) error {
	if len(c.definitions) == 0 {
		if err := c.decode(); err != nil || len(c.definitions) == 0 {
			return cmp.Or(err, io.ErrUnexpectedEOF)
		}
	}
	if c.definitions[0] == c.present {
		c.pop(v)
	} else {
		*v = value{}
	}
	c.definitions, c.repetitions = c.definitions[1:], c.repetitions[1:]
	return nil
}
