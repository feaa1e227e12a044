package tablefile

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/file"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"

	"tidewater/internal/testalloc"
)

func openBytes(body []byte) (*Parquet, error) {
	return OpenParquet(bytes.NewReader(body), int64(len(body)), FooterMemoryMax)
}

// oneList returns a file with one row, whose list has the value so many times.
func oneList(t testing.TB, value string, times int, opts ...parquet.WriterProperty) []byte {
	t.Helper()
	root, err := pqschema.NewGroupNode("table", parquet.Repetitions.Required,
		pqschema.FieldList{pqschema.NewByteArrayNode("a", parquet.Repetitions.Repeated, 1)}, -1)
	if err != nil {
		t.Fatal(err)
	}
	var body bytes.Buffer
	opts = append([]parquet.WriterProperty{parquet.WithStats(false)}, opts...)
	w := file.NewParquetWriter(&body, root, file.WithWriterProps(parquet.NewWriterProperties(opts...)))
	group, err := w.AppendRowGroupChecked()
	if err != nil {
		t.Fatal(err)
	}
	column, err := group.NextColumn()
	if err != nil {
		t.Fatal(err)
	}
	values, def, rep, one := make([]parquet.ByteArray, times), make([]int16, times), make([]int16, times), []byte(value)
	for i := range times {
		values[i], def[i], rep[i] = one, 1, int16(min(i, 1))
	}
	_, err = column.(*file.ByteArrayColumnChunkWriter).WriteBatch(values, def, rep)
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatal(err)
	}
	return body.Bytes()
}

// The library would allocate gigabytes for these footers, or overflow its stack.
func TestFootersThatExpandAreRefused(t *testing.T) {
	schema := func(fields int) string { return "\x29\xfc" + string(binary.AppendUvarint(nil, uint64(fields))) }
	group := func(name string, children int64) string {
		return "\x48" + string(binary.AppendUvarint(nil, uint64(len(name)))) + name + "\x15" + string(binary.AppendVarint(nil, children)) + "\x00"
	}
	for name, footer := range map[string]string{
		"a long list":            schema(100_000_000),
		"a list of another type": "\x29\x18\x00",
		"a long path":            "\x49\x1c\x19\x1c\x3c\x39\xf8" + string(binary.AppendUvarint(nil, footerItemsMax)) + strings.Repeat("\x00", footerItemsMax+3),
		"many children":          schema(1) + group("a", 1<<31-1),
		"missing children":       schema(1) + group("a", 1<<20),
		"a deep schema":          schema(1001) + strings.Repeat(group("a", 1), 1000) + group("a", 0),
		"long full names":        schema(1001) + group(strings.Repeat("n", 100_000), 1000) + strings.Repeat(group("a", 0), 1000),
	} {
		if _, err := checkFooter([]byte(footer + "\x00")); err == nil {
			t.Errorf("a footer with %s is accepted", name)
		}
	}
	if _, err := checkFooter([]byte(schema(2) + group("a", 1) + group("b", 0) + "\x00")); err != nil {
		t.Errorf("a plain footer: %v", err)
	}
}

func TestFooterThatRepeatsAChunkIsRefused(t *testing.T) {
	body := oneList(t, strings.Repeat("a", 10_000), 1)
	p, err := openBytes(body)
	if err != nil {
		t.Fatal(err)
	}
	for times, want := range map[int]error{1: nil, 3: ErrRefused} {
		p.Meta.RowGroups = slices.Repeat(p.Meta.RowGroups[:1], times)
		footer, err := p.Meta.Serialize(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		length := binary.LittleEndian.AppendUint32(nil, uint32(len(footer)))
		if _, err := openBytes(slices.Concat(body, footer, length, []byte(parquetMagic))); !errors.Is(err, want) {
			t.Errorf("a footer with the same row group %d times: got %v, want %v", times, err, want)
		}
	}
}

// readFirstValues decodes the start of the first column, as a merge or a query does.
func readFirstValues(p *Parquet) error {
	chunk, err := p.Column(0, 0, parquet.NewReaderProperties(nil), func(int64) error { return nil })
	if err != nil {
		return err
	}
	defer chunk.Close()
	if texts, ok := chunk.(*file.ByteArrayColumnChunkReader); ok {
		_, _, err = texts.ReadBatchInPage(10, make([]parquet.ByteArray, 10), make([]int16, 10), make([]int16, 10))
	}
	return errors.Join(err, chunk.Err())
}

// An engine can write a file under a name of the broker's, so each size in a page is checked before
// it is used.
func TestPagesThatExpandAreRefused(t *testing.T) {
	zstd, long := parquet.WithCompression(compress.Codecs.Zstd), strings.Repeat("x", 10_000)
	for name, tt := range map[string]struct {
		body []byte
		ok   bool
	}{
		"a short list":  {oneList(t, long, 10, zstd), true},
		"another codec": {oneList(t, "x", 1, parquet.WithCompression(compress.Codecs.Gzip)), false},
		"another encoding": {oneList(t, "x", 1, parquet.WithDictionaryDefault(false),
			parquet.WithEncoding(parquet.Encodings.DeltaLengthByteArray)), false},
	} {
		p, err := openBytes(tt.body)
		if err == nil {
			err = readFirstValues(p)
		}
		if tt.ok != (err == nil) || !tt.ok && !errors.Is(err, ErrRefused) {
			t.Errorf("a file with %s: %v", name, err)
		}
	}
	codec, _ := compress.GetCodec(compress.Codecs.Zstd)
	if page, err := compress.Decode(codec, make([]byte, 100), codec.Encode(nil, []byte(long))); err == nil {
		t.Errorf("a page that declares 100 bytes is decompressed to %d", len(page))
	}
}

// Shows that no data file makes the checks panic.
func FuzzParquet(f *testing.F) {
	f.Add(oneList(f, "value", 3))
	f.Fuzz(testalloc.Bounded(func(_ *testing.T, body []byte) {
		if p, err := openBytes(body); err == nil && p.Meta.NumRowGroups() > 0 {
			_ = readFirstValues(p)
		}
	}))
}

func TestPageThatDeclaresNoBytesGetsNone(t *testing.T) {
	for _, id := range []compress.Compression{compress.Codecs.Gzip, compress.Codecs.Brotli, compress.Codecs.Snappy, compress.Codecs.Zstd} {
		codec, _ := compress.GetCodec(id)
		if page, err := compress.Decode(codec, nil, codec.Encode(nil, make([]byte, 1<<20))); err == nil && len(page) > 0 {
			t.Errorf("%s decompresses %d bytes", id, len(page))
		}
	}
}

func TestGzipPageHasItsSizeAndFewBlocks(t *testing.T) {
	const headerBytes, emptyBlock = 10, "\x00\x00\x00\xff\xff"
	codec, _ := compress.GetCodec(compress.Codecs.Gzip)
	member := string(codec.Encode(nil, []byte("page")))
	for _, c := range []struct {
		blocks, declared int
		valid            bool
	}{{10, 4, true}, {10, 3, false}, {10, 5, false}, {600_000, 4, false}} {
		stored := member[:headerBytes] + strings.Repeat(emptyBlock, c.blocks) + member[headerBytes:]
		if page, err := compress.Decode(codec, make([]byte, c.declared), []byte(stored)); (err == nil) != c.valid || c.valid && string(page) != "page" {
			t.Errorf("%+v: %q, %v", c, page, err)
		}
	}
}

func TestFooterCountsWithItsDecodedSize(t *testing.T) {
	body := oneList(t, "x", 1)
	size := int64(len(body))
	if _, err := OpenParquet(bytes.NewReader(body), size, 2*size); !errors.Is(err, ErrRefused) {
		t.Errorf("open with twice the size of the file: %v", err)
	}
}

func TestDictionaryIsReservedBeforeItIsDecoded(t *testing.T) {
	p, err := openBytes(oneList(t, "value", 1000))
	if err != nil {
		t.Fatal(err)
	}
	errFull, asked := errors.New("full"), int64(0)
	chunk, err := p.Column(0, 0, parquet.NewReaderProperties(nil), func(n int64) error { asked += n; return errFull })
	if err != nil {
		t.Fatal(err)
	}
	defer chunk.Close()
	if chunk.HasNext() || !errors.Is(chunk.Err(), errFull) || asked != 2*dictionaryValueCost {
		t.Errorf("a dictionary of one text reserves %d bytes: %v", asked, chunk.Err())
	}
}

// Ten row groups with such a dictionary took a broker from 120 to 1,605 MiB.
func TestLargeDictionaryCountsAllItsCopies(t *testing.T) {
	p, err := openBytes(oneList(t, "value", 1))
	if err != nil {
		t.Fatal(err)
	}
	page := file.NewDictionaryPage(nil, 15_000_000, parquet.Encodings.Plain)
	if got := dictionaryMemory(page, p.Meta.Schema.Column(0)) >> 20; got < 1605-120 {
		t.Errorf("it counts %d MiB", got)
	}
}

// The statistics in the header of a page repeat its only value two to four times.
func TestLongPageHeaderIsNotRead(t *testing.T) {
	for length, valid := range map[int]bool{pageHeaderBytesMax / 8: true, pageHeaderBytesMax: false} {
		p, err := openBytes(oneList(t, strings.Repeat("x", length), 1, parquet.WithStats(true), parquet.WithMaxStatsSize(1<<20),
			parquet.WithDictionaryDefault(false)))
		if err != nil {
			t.Fatal(err)
		}
		if err := readFirstValues(p); (err == nil) != valid || !valid && !strings.Contains(err.Error(), "page header") {
			t.Errorf("statistics of %d bytes: %v", length, err)
		}
	}
}
