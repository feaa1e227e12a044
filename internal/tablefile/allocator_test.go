package tablefile

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/extensions"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"

	"tidewater/internal/limit/turns"
)

func liveBytes() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

// Each page is larger than the last, and has one value fewer. So a slot keeps its last value.
func TestOldValuesKeepNoPages(t *testing.T) {
	const pages, pageBytes = 32, 1 << 20
	field := pqschema.NewByteArrayNode("a", parquet.Repetitions.Repeated, -1)
	root := pqschema.MustGroup(pqschema.NewGroupNode("table", parquet.Repetitions.Required, pqschema.FieldList{field}, -1))
	for _, e := range []parquet.Encoding{parquet.Encodings.Plain, parquet.Encodings.DeltaByteArray} {
		var body bytes.Buffer
		w := file.NewParquetWriter(&body, root, file.WithWriterProps(parquet.NewWriterProperties(parquet.WithEncoding(e), parquet.WithStats(false),
			parquet.WithDictionaryDefault(false), parquet.WithDataPageSize(pageBytes/2), parquet.WithCompression(compress.Codecs.Snappy))))
		group, _ := w.AppendRowGroupChecked()
		column, _ := group.NextColumn()
		for n := pages; n > 0; n-- {
			values, ones := append(repeated(1, n).values, make([]byte, pageBytes-200*n)), slices.Repeat([]int16{1}, n+1)
			if _, err := column.(*file.ByteArrayColumnChunkWriter).WriteBatch(values, ones, append([]int16{0}, ones[1:]...)); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.Close(); err != nil {
			t.Fatal(err)
		}
		// Both the check and the read poll for an overload.
		pool, before, grown, polls := turns.NewPool(128<<20), liveBytes(), int64(0), 0
		pool.Overloaded = func() bool {
			if polls++; polls%48 == 0 {
				grown = max(grown, liveBytes()-before)
			}
			return false
		}
		rows := NewRows(pool.WithJob(t.Context(), func() string { return "" }), Plan{BatchRows: 1})
		if n, err := readRows(t, rows, Data, body.Bytes()); rows.Close() != nil || err != nil || n != pages || grown > pages*pageBytes/3 {
			t.Errorf("%s: %d rows take %d bytes: %v", e, n, grown, err)
		}
	}
}

func TestPageWithFewerValuesThanLevelsIsRefused(t *testing.T) {
	c := textChunk{values: repeated(1, 100).values, def: slices.Repeat([]int16{1}, 100)}
	body := textFile(t, pqschema.NewByteArrayNode("a", parquet.Repetitions.Optional, -1), 1, []textChunk{c},
		parquet.WithDictionaryDefault(false), parquet.WithEncoding(parquet.Encodings.DeltaByteArray))
	// The headers of the prefixes and of the suffixes each lose one of their 100 values.
	body = bytes.ReplaceAll(body, []byte("\x80\x01\x04\x64"), []byte("\x80\x01\x04\x63"))
	rows := NewRows(t.Context(), Plan{BatchRows: BatchRowsMax})
	defer rows.Close()
	if _, err := readRows(t, rows, Data, body); !errors.Is(err, errPage) {
		t.Errorf("read: %v", err)
	}
}

func TestShortPageOfRequiredNumbersIsRefused(t *testing.T) {
	table, err := array.TableFromJSON(memory.DefaultAllocator, arrow.NewSchema([]arrow.Field{{Name: "a", Type: arrow.PrimitiveTypes.Int64}}, nil),
		[]string{`[{"a":1},{"a":2}]`})
	if err != nil {
		t.Fatal(err)
	}
	for _, e := range []parquet.Encoding{parquet.Encodings.DeltaBinaryPacked, parquet.Encodings.ByteStreamSplit} {
		var body bytes.Buffer
		props := parquet.NewWriterProperties(parquet.WithDictionaryDefault(false), parquet.WithEncoding(e))
		if err := pqarrow.WriteTable(table, &body, 2, props, pqarrow.DefaultWriterProps()); err != nil {
			t.Fatal(err)
		}
		for claimed, want := range map[byte]error{2: nil, 3: errPage} {
			edited := bytes.Replace(body.Bytes(), []byte{0x2c, 0x15, 2 * 2}, []byte{0x2c, 0x15, 2 * claimed}, 1) // in the page's header
			if _, err := readRows(t, NewRows(t.Context(), Plan{BatchRows: 1}), Data, edited); !errors.Is(err, want) {
				t.Errorf("%s, %d values: %v", e, claimed, err)
			}
		}
	}
}

// Arrow keeps all values of a binary column of the type null. It opens a struct in goroutines.
func TestReadEndsBeyondItsReservation(t *testing.T) {
	leaf := pqschema.MustPrimitive(pqschema.NewPrimitiveNodeLogical("a", parquet.Repetitions.Optional, pqschema.NullLogicalType{},
		parquet.Types.ByteArray, -1, -1))
	field := pqschema.MustGroup(pqschema.NewGroupNode("s", parquet.Repetitions.Required, pqschema.FieldList{leaf}, -1))
	body := textFile(t, field, 1, []textChunk{{values: repeated(32<<10, 1000).values, def: slices.Repeat([]int16{1}, 1000)}})
	if _, err := readRows(t, NewRows(t.Context(), Plan{BatchRows: 1}), Data, body); !errors.Is(err, errNoType) {
		t.Errorf("with the checks: %v", err)
	}
	a := NewRows(t.Context(), Plan{BatchRows: 1}).NewAllocator("file")
	if err := eachBatch(t, a, section(body), func(int64) {}); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "decoding it takes more") {
		t.Errorf("without the checks: %v", err)
	}
}

func TestDroppedBuffersRefuseNoFile(t *testing.T) {
	a := NewRows(t.Context(), Plan{BatchRows: 1}).NewAllocator("file")
	a.Allocate(3 * slackBytes)
	if err := a.admit(1); err != nil || a.held != 0 {
		t.Errorf("%d bytes count: %v", a.held, err)
	}
}

// Also fails if a new version of Arrow renames a field on the way to its scratch slices.
func TestOrdinaryColumnsStayWithinTheReservation(t *testing.T) {
	text := arrow.BinaryTypes.String
	for _, tt := range []struct {
		of      arrow.DataType
		value   string
		scratch int
	}{
		{text, `"%0100d"`, 1},
		{arrow.PrimitiveTypes.Int64, `%d`, 0},
		{arrow.FixedWidthTypes.Date32, `%d`, 0},
		{&arrow.Decimal128Type{Precision: 38}, `"%d"`, 1},
		{extensions.NewUUIDType(), `"00000000-0000-0000-0000-%012d"`, 1},
		{arrow.MapOf(text, arrow.ListOf(text)), `[{"key":"%d","value":["a",null]}]`, 2},
	} {
		var items []string
		for i := range 10_000 {
			items = append(items, fmt.Sprintf(tt.value, i))
		}
		row, _, err := array.FromJSON(memory.DefaultAllocator, arrow.ListOf(tt.of), strings.NewReader("[["+strings.Join(items, ",")+"]]"))
		if err != nil {
			t.Fatal(err)
		}
		var body bytes.Buffer
		table := array.NewTableFromSlice(arrow.NewSchema([]arrow.Field{{Name: "a", Type: row.DataType()}}, nil), [][]arrow.Array{{row, row, row, row}})
		if err := pqarrow.WriteTable(table, &body, 2, nil, pqarrow.DefaultWriterProps()); err != nil {
			t.Fatal(err)
		}
		rows := NewRows(t.Context(), Plan{BatchRows: 1})
		f, err := rows.Open("file", Data, section(body.Bytes()))
		if err != nil {
			t.Fatal(err)
		}
		a, held := rows.NewAllocator("file"), []int64{}
		err = eachBatch(t, a, io.NewSectionReader(f, 0, f.Size()), func(int64) { held = append(held, a.held) })
		if rows.Close() != nil || err != nil || slices.Max(held) > rows.buffers || held[3] > held[1] || len(a.scratch) != tt.scratch {
			t.Errorf("%s: holds %d of %d bytes, and has %d scratch slices: %v", tt.of, held, rows.buffers, len(a.scratch), err)
		}
	}
}

// The overload begins at each step of the read in turn.
func TestOverloadEndsAReadAndRefusesNoFile(t *testing.T) {
	body := textFile(t, textField("a"), 2, []textChunk{repeated(64<<10, 2)})
	for steps := 0; ; steps++ {
		pool, left := turns.NewPool(64<<20), steps
		pool.Overloaded = func() bool { left--; return left == -1 }
		rows := NewRows(pool.WithJob(t.Context(), func() string { return "" }), Plan{BatchRows: 1})
		n, err := readRows(t, rows, Data, body)
		if _ = rows.Close(); left >= 0 && steps > 0 && n == 4 && err == nil {
			return
		}
		if !errors.Is(err, turns.ErrOverloaded) || errors.Is(err, ErrRefused) {
			t.Fatalf("after %d steps: %d rows, %v", steps, n, err)
		}
	}
}
