package tablefile

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"
	"github.com/apache/iceberg-go/puffin"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/internal/limit/turns"
	"tidewater/internal/testalloc"
)

// textChunk is a column chunk of texts. Without levels each value is a row.
type textChunk struct {
	values   []parquet.ByteArray
	def, rep []int16
}

func repeated(bytes, times int) textChunk {
	return textChunk{values: slices.Repeat([]parquet.ByteArray{make([]byte, bytes)}, times)}
}

func textField(name string) pqschema.Node {
	return pqschema.NewByteArrayNode(name, parquet.Repetitions.Required, -1)
}

// textFile returns a file with one field, and the same chunks in each row group.
func textFile(t testing.TB, field pqschema.Node, groups int, chunks []textChunk, opts ...parquet.WriterProperty) []byte {
	t.Helper()
	root := pqschema.MustGroup(pqschema.NewGroupNode("table", parquet.Repetitions.Required, pqschema.FieldList{field}, -1))
	var body bytes.Buffer
	opts = append(opts, parquet.WithStats(false), parquet.WithDictionaryPageSizeLimit(1<<30))
	w := file.NewParquetWriter(&body, root, file.WithWriterProps(parquet.NewWriterProperties(opts...)))
	for range groups {
		group, err := w.AppendRowGroupChecked()
		if err != nil {
			t.Fatal(err)
		}
		for _, c := range chunks {
			column, err := group.NextColumn()
			if err == nil {
				_, err = column.(*file.ByteArrayColumnChunkWriter).WriteBatch(c.values, c.def, c.rep)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return body.Bytes()
}

func withFooter(t *testing.T, body []byte, edit func(*metadata.FileMetaData)) []byte {
	t.Helper()
	footer, _ := readFooter(bytes.NewReader(body), int64(len(body)), nil)
	m, err := metadata.NewFileMetaData(footer, nil)
	if err != nil {
		t.Fatal(err)
	}
	edit(m)
	edited, err := m.Serialize(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return slices.Concat(body[:len(body)-8-len(footer)], edited, binary.LittleEndian.AppendUint32(nil, uint32(len(edited))), []byte(parquetMagic))
}

func section(body []byte) *io.SectionReader {
	return io.NewSectionReader(bytes.NewReader(body), 0, int64(len(body)))
}

// readRows reads a file as a broker does, and returns the number of its rows.
func readRows(t testing.TB, rows *Rows, role Role, body []byte) (n int64, _ error) {
	f, err := rows.Open("file", role, section(body))
	if err != nil {
		return 0, err
	}
	defer f.Close()
	err = eachBatch(t, rows.NewAllocator("file"), io.NewSectionReader(f, 0, f.Size()), func(rows int64) { n += rows })
	return n, err
}

func eachBatch(t testing.TB, a *Allocator, body *io.SectionReader, fn func(rows int64)) error {
	r, err := file.NewParquetReader(body, file.WithReadProps(parquet.NewReaderProperties(a)))
	if err != nil {
		return err
	}
	columns, err := pqarrow.NewFileReader(r, pqarrow.ArrowReadProperties{BatchSize: int64(a.rows.plan.BatchRows)}, a)
	if err != nil {
		return err
	}
	batches, err := columns.GetRecordReader(t.Context(), nil, nil)
	if err != nil {
		return cmp.Or(a.rows.Err(), err)
	}
	defer batches.Release()
	for a.Next(batches) {
		fn(batches.RecordBatch().NumRows())
	}
	return cmp.Or(a.rows.Err(), batches.Err())
}

// pairs returns a file with one row: a list of structs, whose two columns have so many items.
func pairs(t testing.TB, first, second int) []byte {
	items := func(n int) textChunk {
		return textChunk{repeated(1, n).values, slices.Repeat([]int16{1}, n), append([]int16{0}, slices.Repeat([]int16{1}, n-1)...)}
	}
	list := pqschema.MustGroup(pqschema.NewGroupNode("list", parquet.Repetitions.Repeated, pqschema.FieldList{textField("a"), textField("b")}, -1))
	return textFile(t, list, 1, []textChunk{items(first), items(second)})
}

func TestFilesOfAllWritersAreRead(t *testing.T) {
	c := textChunk{}
	for i := range 1000 {
		if c.def = append(c.def, int16(min(i%7, 1))); i%7 > 0 {
			c.values = append(c.values, fmt.Append(nil, "value ", i*i))
		}
	}
	for _, codec := range []compress.Compression{compress.Codecs.Snappy, compress.Codecs.Gzip, compress.Codecs.Zstd, compress.Codecs.Lz4Raw} {
		for _, e := range []parquet.Encoding{parquet.Encodings.Plain, parquet.Encodings.DeltaLengthByteArray, parquet.Encodings.DeltaByteArray} {
			for _, version := range []parquet.DataPageVersion{parquet.DataPageV1, parquet.DataPageV2} {
				body := textFile(t, pqschema.NewByteArrayNode("a", parquet.Repetitions.Optional, -1), 2, []textChunk{c}, parquet.WithCompression(codec),
					parquet.WithEncoding(e), parquet.WithDictionaryDefault(e == parquet.Encodings.Plain), parquet.WithDataPageVersion(version))
				rows := NewRows(t.Context(), Plan{BatchRows: BatchRowsMax})
				if n, err := readRows(t, rows, Data, body); cmp.Or(rows.Close(), err) != nil || n != 2000 {
					t.Errorf("%s, %s, pages of version %d: %d rows, %v", codec, e, version+1, n, err)
				}
			}
		}
	}
}

func TestRowsThatExpandAreRefused(t *testing.T) {
	texts := func(groups int, c textChunk, opts ...parquet.WriterProperty) []byte {
		return textFile(t, textField("a"), groups, []textChunk{c}, opts...)
	}
	claims := func(rows int64) []byte {
		return withFooter(t, texts(1, repeated(1, 10)), func(m *metadata.FileMetaData) { m.RowGroups[0].NumRows = rows })
	}
	// The header of a delta encoding has 128 values in a block, 4 parts, 100 values, and the first one.
	blocks := func(e parquet.Encoding, first string) []byte {
		body := texts(1, repeated(1, 100), parquet.WithDictionaryDefault(false), parquet.WithEncoding(e))
		copy(body[bytes.Index(body, []byte("\x80\x01\x04\x64"+first)):], "\x80\x80\x80\x80\x08\x01\x64\x00")
		return body
	}
	for name, tt := range map[string]struct {
		body []byte
		role Role
		plan Plan
		want string
	}{
		"billions of rows":           {body: claims(3e9), want: "more than 500000000 rows"},
		"too many rows for its size": {body: claims(4e8), want: "for a file of its size"},
		"more rows than it says":     {body: claims(5), want: "the footer says 5"},
		"one large value repeated":   {body: texts(1, repeated(100_000, 1000)), want: "rows need too much"},
		"a long list":                {body: oneList(t, strings.Repeat("x", 100_000), 1400), plan: Plan{BatchRows: 1}, want: "rows need too much"},
		"a batch of many row groups": {body: texts(2, repeated(100_000, 400)), want: "rows need too much"},
		"repeated prefixes": {body: texts(1, repeated(100_000, 700), parquet.WithDictionaryDefault(false),
			parquet.WithEncoding(parquet.Encodings.DeltaByteArray)),
			want: "rows need too much"},
		"large columns that it lacks": {body: claims(10), plan: Plan{BatchRows: 1, RowFill: 1 << 30}, want: "rows need too much"},
		"a long fixed type":           {body: claims(10), plan: Plan{BatchRows: 1, RowFill: 130_000_000}, want: "drop the longest"},
		"large fields that it lacks":  {body: pairs(t, 200, 200), plan: Plan{BatchRows: 1, ItemFill: 1 << 20}, want: "rows need too much"},
		"huge blocks of lengths":      {body: blocks(parquet.Encodings.DeltaLengthByteArray, "\x02"), want: "page is malformed"},
		"huge blocks of suffixes":     {body: blocks(parquet.Encodings.DeltaByteArray, "\x02"), want: "page is malformed"},
		"columns that disagree":       {body: pairs(t, 100, 1), want: "levels contradict"},
		"a huge row group": {body: withFooter(t, claims(10), func(m *metadata.FileMetaData) {
			m.RowGroups[0].Columns[0].MetaData.TotalCompressedSize = 1 << 40
		}),
			want: "more than 768 MiB"},
		"a long name of the writer": {body: withFooter(t, claims(10), func(m *metadata.FileMetaData) { m.CreatedBy = new(strings.Repeat(" ", 2000)) }),
			want: "footer is malformed"},
		"chunks that overlap": {body: withFooter(t, claims(10), func(m *metadata.FileMetaData) { m.RowGroups = append(m.RowGroups, m.RowGroups[0]) }),
			want: "outside its parts"},
		"a wide fixed column": {body: withFooter(t, claims(1000), func(m *metadata.FileMetaData) {
			column := m.FileMetaData.Schema[1]
			*column.Type, column.TypeLength = 7, new(int32(1<<20)) // FIXED_LEN_BYTE_ARRAY
		}),
			plan: Plan{BatchRows: 1}, want: "a row group needs more"},
		"too many positions": {body: claims(20e6), role: PositionDeletes, want: "deletes for one data file"},
		"too many keys":      {body: claims(6e6), role: EqualityDeletes, want: "deletes for one data file"},
	} {
		rows := NewRows(t.Context(), cmp.Or(tt.plan, Plan{BatchRows: BatchRowsMax}))
		_, err := readRows(t, rows, tt.role, tt.body)
		if _ = rows.Close(); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("a file with %s: %v", name, err)
		}
	}
	codec, _ := compress.GetCodec(compress.Codecs.Snappy)
	if page, err := compress.Decode(codec, make([]byte, 100), codec.Encode(nil, make([]byte, 10_000))); err == nil {
		t.Errorf("a page that declares 100 bytes is decompressed to %d", len(page))
	}
}

// The library keeps the deletes of all files that apply to a data file.
func TestDeleteFilesShareOneLimit(t *testing.T) {
	body := withFooter(t, oneList(t, "x", 1), func(m *metadata.FileMetaData) { m.RowGroups[0].NumRows = 10e6 })
	rows := NewRows(t.Context(), Plan{BatchRows: 1})
	defer rows.Close()
	first, err := rows.Open("first", PositionDeletes, section(body))
	if err != nil {
		t.Fatal(err)
	}
	_ = first.Close()
	if _, err := rows.Open("second", PositionDeletes, section(body)); !errors.Is(err, ErrRefused) {
		t.Errorf("the second file: %v", err)
	}
}

// A writer replaces a file after its footer was checked.
func TestReplacedFileIsCheckedAgain(t *testing.T) {
	body, rows := oneList(t, "x", 1), NewRows(t.Context(), Plan{BatchRows: 1})
	defer rows.Close()
	f, err := rows.Open("file", Data, section(body))
	if err != nil {
		t.Fatal(err)
	}
	clear(body)
	r, err := file.NewParquetReader(io.NewSectionReader(f, 0, f.Size()))
	if err != nil {
		t.Fatalf("the library does not get the checked footer: %v", err)
	}
	if _, err := r.RowGroup(0).Column(0); !errors.Is(err, ErrRefused) {
		t.Errorf("the replaced chunk: %v", err)
	}
}

func TestDeletionVectorsThatExpandAreRefused(t *testing.T) {
	vector := func(position uint64) []byte {
		bitmap := dv.NewRoaringPositionBitmap()
		bitmap.Set(position)
		blob, err := dv.SerializeDV(bitmap)
		if err != nil {
			t.Fatal(err)
		}
		return blob
	}
	// One container has the same full run twice.
	runs := append(vector(1)[4:20], "\x3b\x30\x00\x00\x01\x00\x00\xff\xff\x02\x00\x00\x00\xff\xff\x00\x00\xff\xff"...)
	runs = slices.Concat(binary.BigEndian.AppendUint32(nil, uint32(len(runs))), runs, binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(runs)))
	// Two containers have the key 0, and one position each.
	twice := append(vector(1)[4:20], "\x3b\x30\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x00\x02\x00"...)
	twice = slices.Concat(binary.BigEndian.AppendUint32(nil, uint32(len(twice))), twice, binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(twice)))
	manyBitmaps := vector(1)
	binary.LittleEndian.PutUint64(manyBitmaps[8:], 30e6)
	for name, tt := range map[string]struct {
		blob     []byte
		fileRows int64
		fields   int
		want     string
	}{
		"one position":                {blob: vector(70_000), fileRows: 100_000},
		"runs that overlap":           {blob: runs, fileRows: 10, want: "repeats its positions"},
		"a repeated container":        {blob: twice, fileRows: 10, want: "is malformed"},
		"a far position":              {blob: vector(4e9), fileRows: 10, want: "more than 500000000 rows"},
		"millions of bitmaps":         {blob: manyBitmaps, fileRows: 10, want: "positions that no file has"},
		"a data file of endless rows": {blob: vector(1), fileRows: 1 << 40, want: "more than 500000000 rows"},
		"a heavy footer":              {blob: vector(1), fields: 3e6, want: "too many values"},
	} {
		footer := fmt.Sprintf(`{"blobs":[{"type":%q,"fields":[%s1],"snapshot-id":-1,"sequence-number":-1,"offset":4,`+
			`"length":%d,"properties":{"cardinality":"1","referenced-data-file":"a"}}]}`,
			puffin.BlobTypeDeletionVector, strings.Repeat("1,", tt.fields), len(tt.blob))
		body := slices.Concat([]byte(puffinMagic), tt.blob, []byte(puffinMagic+footer),
			binary.LittleEndian.AppendUint64(nil, uint64(len(footer))), []byte(puffinMagic))
		rows := NewRows(t.Context(), Plan{BatchRows: 1, FileRows: tt.fileRows})
		f, err := rows.Open("file", Data, section(body))
		if err == nil {
			_, err = f.ReadAt(make([]byte, len(tt.blob)), 4)
		}
		if _ = rows.Close(); (tt.want == "") != (err == nil) || err != nil && (!errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), tt.want)) {
			t.Errorf("a vector with %s: %v", name, err)
		}
	}
}

// Shows that no file which passes the checks makes the library panic.
func FuzzRows(f *testing.F) {
	f.Add(oneList(f, "value", 3))
	f.Add(pairs(f, 3, 3))
	f.Fuzz(testalloc.Bounded(func(t *testing.T, body []byte) {
		rows := NewRows(t.Context(), Plan{BatchRows: 2})
		defer rows.Close()
		_, _ = readRows(t, rows, Data, body)
	}))
}

// A small file can decode to large batches, and many tables can read such files at once.
func TestLargeBatchesNeedATurn(t *testing.T) {
	for size, want := range map[int]bool{1 << 10: false, 1 << 20: true} {
		rows := NewRows(t.Context(), Plan{BatchRows: 32, FileRows: 16})
		_, err := readRows(t, rows, Data, textFile(t, textField("a"), 1, []textChunk{repeated(size, 16)}))
		if large := rows.large; rows.Close() != nil || err != nil || large != want {
			t.Errorf("values of %d bytes: the turn is %t: %v", size, large, err)
		}
	}
}

// The read of a job reserves its batches until it is closed, also below the size of a large read.
func TestReadOfAJobReservesItsMemory(t *testing.T) {
	pool := turns.NewPool(64 << 20)
	rows := NewRows(pool.WithJob(t.Context(), func() string { return "" }), Plan{BatchRows: 32, FileRows: 16})
	_, err := readRows(t, rows, Data, textFile(t, textField("a"), 1, []textChunk{repeated(64<<10, 16)}))
	if used := pool.Used(); rows.Close() != nil || err != nil || used < batchCopies<<20 || pool.Used() != 0 {
		t.Errorf("reserved %d bytes, and %d at the end: %v", used, pool.Used(), err)
	}
}

func TestUnknownPhysicalTypesAreRefused(t *testing.T) {
	for physical, valid := range map[int64]bool{-1: false, 0: true, 7: true, 8: false} {
		// The footer has a schema of one field, which has only a type.
		footer := append(binary.AppendVarint([]byte{0x29, 0x1c, 0x15}, physical), 0, 0)
		if _, err := checkFooter(footer); (err == nil) != valid {
			t.Errorf("type %d: %v", physical, err)
		}
	}
}

func TestFooterIsReservedBeforeItIsRead(t *testing.T) {
	body := append(binary.LittleEndian.AppendUint32(make([]byte, 1<<20), 1<<20), parquetMagic...)
	body[0] = 0xff // a check of the contents fails with another error
	rows := NewRows(t.Context(), Plan{BatchRows: 1, BytesMax: 1 << 20})
	defer rows.Close()
	_, err := rows.Open("f", Data, io.NewSectionReader(bytes.NewReader(body), 0, int64(len(body))))
	if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "footer needs more") {
		t.Errorf("open: %v", err)
	}
}

func TestBrotliReservesItsWindow(t *testing.T) {
	pool := turns.NewPool(128 << 20)
	rows := NewRows(pool.WithJob(t.Context(), func() string { return "" }), Plan{BatchRows: 1})
	defer rows.Close()
	body := textFile(t, textField("a"), 1, []textChunk{repeated(1, 1)}, parquet.WithCompression(compress.Codecs.Brotli))
	if n, err := readRows(t, rows, Data, body); n != 1 || err != nil || pool.Used() < brotliCost {
		t.Errorf("%d rows reserve %d bytes: %v", n, pool.Used(), err)
	}
}

func TestTinyBrotliPageCountsAsWork(t *testing.T) {
	for codec, want := range map[compress.Compression]error{compress.Codecs.Zstd: nil, compress.Codecs.Brotli: errDecoded} {
		rows := NewRows(t.Context(), Plan{BatchRows: 1})
		body := textFile(t, textField("a"), 1, []textChunk{repeated(1, 1)}, parquet.WithCompression(codec))
		v, err := openParquetView(rows, Data, io.NewSectionReader(bytes.NewReader(body), 0, int64(len(body))))
		if err != nil {
			t.Fatal(err)
		}
		v.room = brotliPageWork
		if err := v.load(v.chunks[0], make([]byte, v.chunks[0].size)); !errors.Is(err, want) {
			t.Errorf("%s: %v, want %v", codec, err, want)
		}
	}
}

func TestHugeRowOfAJobNeedsRoomForItsCopies(t *testing.T) {
	for group, want := range map[int64]error{128 << 20: nil, 384 << 20: ErrRefused} {
		rows := NewRows(turns.NewPool(128<<20).WithJob(t.Context(), func() string { return "" }), Plan{BatchRows: 1})
		rows.batch = 48 << 20 // the largest row with carried values
		if err := errors.Join(rows.reserve(group, 0), rows.Close()); !errors.Is(err, want) {
			t.Errorf("in a row group of %d MiB: got %v, want %v", group>>20, err, want)
		}
	}
}

// Ten copies of this row would exceed the memory of a broker with 1 GiB.
func TestLargestRowIsRefusedInASmallPool(t *testing.T) {
	for pool, want := range map[int64]error{128 << 20: ErrRefused, 512 << 20: nil} {
		rows := NewRows(turns.NewPool(pool).WithJob(t.Context(), func() string { return "" }), Plan{BatchRows: 1})
		rows.batch = 120 << 20
		if err := errors.Join(rows.reserve(128<<20, 0), rows.Close()); !errors.Is(err, want) {
			t.Errorf("in a pool of %d MiB: got %v, want %v", pool>>20, err, want)
		}
	}
}

// The library copies these lists for each open column, and a query opens up to 2,000.
func TestFooterKeepsNoUnusedLists(t *testing.T) {
	p, err := openBytes(oneList(t, "x", 1, parquet.WithSortingColumns([]parquet.SortingColumn{{}})))
	if err != nil {
		t.Fatal(err)
	}
	group := p.Meta.RowGroups[0]
	if chunk := group.Columns[0].MetaData; len(group.SortingColumns)+len(chunk.Encodings)+len(chunk.EncodingStats) > 0 {
		t.Errorf("the footer keeps %v, %v and %v", group.SortingColumns, chunk.Encodings, chunk.EncodingStats)
	}
}

// The library allocates a chunk while it still has the one before. Shows that a read asks for that
// room until its last chunk, and ends without a refusal if others take the room meanwhile.
func TestReadNeedsRoomForItsNextChunk(t *testing.T) {
	const groupRows, chunkBytes = 8 << 10, 8 << 20
	body := textFile(t, textField("a"), 2, []textChunk{repeated(chunkBytes/groupRows, groupRows)}, parquet.WithDictionaryDefault(false))
	body = withFooter(t, body, func(m *metadata.FileMetaData) {
		for _, group := range m.RowGroups {
			group.Columns[0].MetaData.TotalUncompressedSize = 0 // so that pages need no room
		}
	})
	for fullAfterRows, want := range map[int64]error{0: turns.ErrOverloaded, groupRows / 2: turns.ErrOverloaded, groupRows + groupRows/2: nil} {
		pool, read := turns.NewPool(8<<20), int64(0)
		pool.HasRoom = func(bytes int64) bool { return read < fullAfterRows || bytes < chunkBytes }
		rows := NewRows(pool.WithJob(t.Context(), func() string { return "" }), Plan{BatchRows: 64})
		f, err := rows.Open("file", Data, section(body))
		if err == nil {
			err = eachBatch(t, rows.NewAllocator("file"), io.NewSectionReader(f, 0, f.Size()), func(n int64) { read += n })
		}
		if _ = rows.Close(); !errors.Is(err, want) || errors.Is(err, ErrRefused) || want != nil && read > groupRows {
			t.Errorf("with no room after %d rows, %d were read: %v, want %v", fullAfterRows, read, err, want)
		}
	}
}

func TestSecondPageWithAWrongEncodingIsRefused(t *testing.T) {
	number := pqschema.NewInt64Node("n", parquet.Repetitions.Required, 1)
	root := pqschema.MustGroup(pqschema.NewGroupNode("table", parquet.Repetitions.Required, pqschema.FieldList{number}, -1))
	var out bytes.Buffer
	w := file.NewParquetWriter(&out, root, file.WithWriterProps(parquet.NewWriterProperties(
		parquet.WithDictionaryDefault(false), parquet.WithStats(false), parquet.WithBatchSize(1), parquet.WithDataPageSize(1))))
	group, err := w.AppendRowGroupChecked()
	if err != nil {
		t.Fatal(err)
	}
	column, err := group.NextColumn()
	if err == nil {
		_, err = column.(*file.Int64ColumnChunkWriter).WriteBatch([]int64{1, 2}, nil, nil)
	}
	if err = errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	body, onePlainValue := out.Bytes(), []byte{0x2c, 0x15, 2, 0x15, 0}
	if n, err := readRows(t, NewRows(t.Context(), Plan{BatchRows: BatchRowsMax}), Data, body); n != 2 || err != nil || bytes.Count(body, onePlainValue) != 2 {
		t.Fatalf("the valid file has %d rows: %v", n, err)
	}
	body[bytes.LastIndex(body, onePlainValue)+len(onePlainValue)-1] = 2 * byte(parquet.Encodings.RLE)
	if _, err := readRows(t, NewRows(t.Context(), Plan{BatchRows: BatchRowsMax}), Data, body); !errors.Is(err, ErrRefused) {
		t.Errorf("got %v", err)
	}
}
