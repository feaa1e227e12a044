package deletes

import (
	"bytes"
	"errors"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/file"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"
)

// The field ids of the columns of a position delete file: file_path and pos.
const (
	FieldPath     = 2147483546
	FieldPosition = 2147483545
)

// groupRows is the size of a row group, and batchRows how many rows are encoded at once.
const groupRows, batchRows = 1 << 20, 1 << 10

// Encoder encodes a position delete file in memory.
type Encoder struct {
	body      bytes.Buffer
	file      *file.Writer
	group     file.BufferedRowGroupWriter
	paths     []parquet.ByteArray // with positions: the rows that are not encoded yet
	positions []int64
	path      parquet.ByteArray // of the last row
	rows      int64
	pathBytes int // of the open row group, without repetitions in a row
}

// NewEncoder returns the encoder of a file without rows.
func NewEncoder() *Encoder {
	path := pqschema.MustPrimitive(pqschema.NewPrimitiveNodeLogical("file_path", parquet.Repetitions.Required,
		pqschema.StringLogicalType{}, parquet.Types.ByteArray, -1, FieldPath))
	position := pqschema.NewInt64Node("pos", parquet.Repetitions.Required, FieldPosition)
	root := pqschema.MustGroup(pqschema.NewGroupNode("table", parquet.Repetitions.Required, pqschema.FieldList{path, position}, -1))
	e := &Encoder{}
	e.file = file.NewParquetWriter(&e.body, root, file.WithWriterProps(parquet.NewWriterProperties(
		parquet.WithCompression(compress.Codecs.Zstd), parquet.WithCreatedBy("tidewater"), parquet.WithDictionaryFor("pos", false))))
	return e
}

// Add adds a row. The specification requires that rows are sorted by path, and then by position.
func (e *Encoder) Add(path string, position int64) error {
	if path != string(e.path) {
		e.path, e.pathBytes = parquet.ByteArray(path), e.pathBytes+len(path)
	}
	e.paths, e.positions = append(e.paths, e.path), append(e.positions, position)
	if e.rows++; len(e.positions) < batchRows {
		return nil
	}
	return e.flush()
}

// Size returns the bytes of the complete row groups, and of the paths in the open one.
func (e *Encoder) Size() int { return e.body.Len() + e.pathBytes }

func (e *Encoder) flush() error {
	if len(e.positions) == 0 {
		return nil
	}
	if e.group == nil {
		var err error
		if e.group, err = e.file.AppendBufferedRowGroupChecked(); err != nil {
			return err
		}
	}
	paths, errPaths := e.group.Column(0)
	positions, errPositions := e.group.Column(1)
	if err := errors.Join(errPaths, errPositions); err != nil {
		return err
	}
	_, errPaths = paths.(*file.ByteArrayColumnChunkWriter).WriteBatch(e.paths, nil, nil)
	_, errPositions = positions.(*file.Int64ColumnChunkWriter).WriteBatch(e.positions, nil, nil)
	e.paths, e.positions = e.paths[:0], e.positions[:0]
	if err := errors.Join(errPaths, errPositions); err != nil || e.rows%groupRows != 0 {
		return err
	}
	group := e.group
	e.group, e.pathBytes = nil, 0
	return group.Close()
}

// Close returns the file.
func (e *Encoder) Close() ([]byte, error) {
	err := errors.Join(e.flush(), e.file.Close())
	return e.body.Bytes(), err
}
