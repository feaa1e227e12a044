package sql

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/scan"
)

// Stream is a query in the user's own process. It has no limits, and reads the files of any
// writer. A broker must not use it.
type Stream struct {
	Columns []Heading
	e       *execution
}

// Stream binds the query to t. It reads no file. Its error is an *Error.
func (q *Query) Stream(t *scan.Table) (*Stream, error) {
	e, err := q.prepare(context.Background(), t, nil, unbounded)
	if err != nil {
		return nil, err
	}
	return &Stream{Columns: e.headings(endless), e: e}, nil
}

// Each runs the query, and calls fn with each row of the result: the values as text, with nil for
// NULL. Call it once. Only groups, and rows that must be sorted, stay in memory.
func (s *Stream) Each(ctx context.Context, fn func(cells []*string) error) error {
	e, rows := s.e, 0
	var errCaller error
	send := func(outputs []value) error {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if errCaller, rows = fn(e.cells(outputs)), rows+1; errCaller != nil || rows == e.limit {
			return errEnough
		}
		return nil
	}
	if len(e.orderBy) == 0 {
		skipped := 0
		e.emit = func(outputs []value) error {
			if skipped++; skipped <= e.offset {
				return nil
			}
			return send(outputs)
		}
	}
	err := e.guarded(ctx, func() error {
		err := e.run(ctx, e.readAnyFile)
		for _, outputs := range e.top.sorted() {
			if err == nil {
				err = send(outputs)
			}
		}
		return err
	})
	if errors.Is(err, errEnough) {
		return errCaller
	}
	return err
}

// readAnyFile reads a data file of any writer.
func (e *execution) readAnyFile(ctx context.Context, m ice.ManifestFile, entry ice.ManifestEntry) error {
	df := entry.DataFile()
	stats := fileStatistics(df, e.columns)
	if !e.needs(stats) {
		return nil
	}
	p, err := e.source.partOf(ctx, m, entry)
	if err != nil {
		return err
	}
	if p.HasEqualityDeletes() || len(e.columns) > 0 && !e.source.wrote(df) {
		return e.readBatches(ctx, p)
	}
	// The reader for the committer's files is faster, and skips row groups. It refuses a file that it
	// cannot read right, for example one that is older than a column with a default.
	var f *dataFile
	if len(e.columns) > 0 {
		if f, err = e.source.openFile(ctx, df.FilePath(), df.FileSizeBytes(), df.Count(), e.columns, stats); err != nil {
			return e.readBatches(ctx, p)
		}
	}
	switch gone, err := e.source.deletes.Positions(ctx, p); {
	case err != nil:
		return err
	case f == nil:
		return e.addEmptyRows(countLive(df.Count(), gone))
	default:
		return e.readRowGroups(ctx, f, gone)
	}
}

// readBatches reads a part with Arrow's library, which knows all encodings and layouts.
func (e *execution) readBatches(ctx context.Context, p *scan.Part) error {
	// A file must have one of the columns that are read, and each file has the table's oldest.
	names := []string{slices.MinFunc(e.schema.Fields(), func(a, b ice.NestedField) int { return a.ID - b.ID }).Name}
	texts := make([]jsonText, len(e.columns))
	for i, c := range e.columns {
		if !c.computed() {
			names, texts[i].bytesMax = append(names, c.path[0]), e.source.bounds.cellBytes
		}
	}
	defer e.top.trim()
	return e.source.table.ReadPart(ctx, p, names, func(b arrow.RecordBatch) error {
		// Each chain has the structs around a column, and then the column.
		chains := make([][]arrow.Array, len(e.columns))
		for i, c := range e.columns {
			if c.computed() {
				continue
			}
			chains[i] = []arrow.Array{b.Column(b.Schema().FieldIndices(c.path[0])[0])}
			for level, name := range c.path[1:] {
				outer := chains[i][level].(*array.Struct)
				at, _ := outer.DataType().(*arrow.StructType).FieldIdx(name)
				chains[i] = append(chains[i], outer.Field(at))
			}
		}
		for n := range int(b.NumRows()) {
			for i, chain := range chains {
				if chain != nil {
					e.row.values[i] = e.columns[i].valueAt(chain, n, &texts[i])
				}
			}
			if err := e.addRow(); err != nil {
				return err
			}
		}
		return nil
	})
}

// valueAt returns the value of row n. text is a buffer for it.
func (c *column) valueAt(chain []arrow.Array, n int, text *jsonText) value {
	if slices.ContainsFunc(chain, func(a arrow.Array) bool { return a.IsNull(n) }) {
		return value{}
	}
	switch a := chain[len(chain)-1]; c.whole.(type) {
	case nil:
		return arrowValue(a, n)
	case ice.NestedType:
		text.bytes = text.bytes[:0]
		text.addArrow(c.whole, a, n)
		return bytesValue(text.bytes)
	default:
		return bytesValue([]byte(a.ValueStr(n)))
	}
}

// arrowValue returns a value that is not NULL. The array has a primitive type of a committer.
func arrowValue(a arrow.Array, n int) value {
	switch a := a.(type) {
	case *array.Boolean:
		return boolValue(a.Value(n))
	case *array.Int32:
		return exactValue(int64(a.Value(n)))
	case *array.Int64:
		return exactValue(a.Value(n))
	case *array.Date32:
		return exactValue(int64(a.Value(n)))
	case *array.Time64:
		return exactValue(int64(a.Value(n)))
	case *array.Timestamp:
		return exactValue(int64(a.Value(n)))
	case *array.Decimal128:
		return value{exact: a.Value(n), set: true}
	case *array.Float32:
		return floatValue(float64(a.Value(n)))
	case *array.Float64:
		return floatValue(a.Value(n))
	case *array.String:
		return bytesValue([]byte(a.Value(n)))
	case *array.Binary:
		return bytesValue(a.Value(n))
	case *array.FixedSizeBinary:
		return bytesValue(a.Value(n))
	case array.ExtensionArray: // a UUID
		return arrowValue(a.Storage(), n)
	}
	panic(fmt.Sprintf("a column has the Arrow type %s", a.DataType()))
}

// addArrow adds value n of an array, which has the type t.
func (j *jsonText) addArrow(t ice.Type, a arrow.Array, n int) {
	if a.IsNull(n) {
		j.add("null")
		return
	}
	switch t := t.(type) {
	case *ice.StructType:
		j.add("{")
		for i, f := range t.FieldList {
			j.comma(i)
			j.quote(f.Name)
			j.add(":")
			j.addArrow(f.Type, a.(*array.Struct).Field(i), n)
		}
		j.add("}")
	case *ice.ListType:
		list := a.(array.ListLike)
		from, to := list.ValueOffsets(n)
		j.add("[")
		for i := range int(to - from) {
			j.comma(i)
			j.addArrow(t.Element, list.ListValues(), int(from)+i)
		}
		j.add("]")
	case *ice.MapType:
		pairs := a.(*array.Map)
		from, to := pairs.ValueOffsets(n)
		j.add("{")
		for i := range int(to - from) {
			j.comma(i)
			key := len(j.bytes)
			j.addArrow(t.KeyType, pairs.Keys(), int(from)+i)
			j.key(key)
			j.addArrow(t.ValueType, pairs.Items(), int(from)+i)
		}
		j.add("}")
	default:
		if primitive := typeOf(t); primitive.whole == nil {
			j.value(primitive, new(arrowValue(a, n)))
		} else {
			j.quote(a.ValueStr(n))
		}
	}
}
