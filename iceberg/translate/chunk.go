package translate

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"math"
	"math/bits"
	"sync"

	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"

	"tidewater/iceberg/columns"
)

// chunkWriter encodes the column chunks of a row group, one at a time:
//
//	columns.Column --dictionary, if smaller--> pages --zstd, if smaller--> body
//
// Arrow's Parquet library writes the page headers and the footer.
type chunkWriter struct {
	dictionary dictionary
	page       []byte
	compressed bytes.Buffer
}

// chunkWriters is a pool that all tables share. A writer with oversized buffers is not put back.
var chunkWriters = sync.Pool{New: func() any { return new(chunkWriter) }}

const (
	// pageBytes is the uncompressed size at which a new page starts.
	pageBytes = 1 << 20
	// pageBytesKept is the size of the largest buffer that is reused.
	pageBytesKept = 4 * pageBytes

	zstdLevel = 1
	// A chunk is compressed if a sample shrinks to less than this fraction of its size.
	compressedMax = 0.9
	// sampleBytesMin is the smallest useful sample. For a larger chunk, the sample is 1/sampleShare of
	// the chunk.
	sampleBytesMin = 8 << 10
	sampleShare    = 64
)

func (w *chunkWriter) release() {
	if cap(w.page) <= pageBytesKept && w.compressed.Cap() <= pageBytesKept && 2*cap(w.dictionary.indexes) <= pageBytesKept {
		chunkWriters.Put(w)
	}
}

// write writes column c as the next chunk of a row group. It returns a column that contains each
// distinct value of c at least once, and is valid until the next call.
func (w *chunkWriter) write(to *fileBuffer, chunk *metadata.ColumnChunkMetaDataBuilder, c *columns.Column, group, column int,
) (different *columns.Column, err error) {
	path := chunk.Descr().Path()
	different = c
	inDictionary := c.Store != columns.Bools && writerProperties.DictionaryEnabledFor(path) && w.dictionary.build(c)
	if inDictionary {
		different = &w.dictionary.values
	}
	// The page writer needs the codec, and the choice of codec needs a sample. So encode the first page
	// before creating the page writer.
	at := columnPosition{}
	next := at.next(c)
	w.fill(c, at, next, inDictionary)
	codec := compress.Codecs.Zstd
	if !w.compresses(plainBytes(different)) {
		codec = compress.Codecs.Uncompressed
		chunk.Contents().MetaData.Codec = 0 // uncompressed
	}
	pager, err := file.NewPageWriter(to, codec, zstdLevel, chunk, int16(group), int16(column), memory.DefaultAllocator, false, nil, nil)
	if err != nil {
		return nil, err
	}
	if inDictionary {
		if err := w.writeDictionary(pager); err != nil {
			return nil, err
		}
	}
	for {
		// Each iteration writes the page that fill has already encoded. A column without entries still gets
		// one page.
		if err := w.writePage(pager, next.entry-at.entry, inDictionary); err != nil {
			return nil, err
		}
		if next.entry == entries(c) {
			break
		}
		at, next = next, next.next(c)
		w.fill(c, at, next, inDictionary)
	}
	// The distinct values have the same minimum and maximum as the whole column.
	if writerProperties.StatisticsEnabledFor(path) {
		if err := setStatistics(chunk, different, entries(c)-c.Values()); err != nil {
			return nil, err
		}
	}
	return different, pager.Close(inDictionary, false)
}

// compresses reports whether to compress the chunk, based on a sample of the current page. The
// sample comes from the middle, because the first dictionary indexes are ascending and not typical.
func (w *chunkWriter) compresses(chunkBytes int) bool {
	sample := w.page
	if n := max(sampleBytesMin, chunkBytes/sampleShare); n < len(sample)/2 {
		sample = sample[len(sample)/2:][:n]
	} else {
		return true // for a small page, sampling costs as much as it can save
	}
	return float64(len(w.compress(sample))) < compressedMax*float64(len(sample))
}

// compress returns p compressed. The result is valid until the next call.
func (w *chunkWriter) compress(p []byte) []byte {
	codec, _ := compress.GetCodec(compress.Codecs.Zstd)
	w.compressed.Reset()
	w.compressed.Grow(int(codec.CompressBound(int64(len(p)))))
	return codec.EncodeLevel(w.compressed.Bytes(), p, zstdLevel)
}

func (w *chunkWriter) writeDictionary(pager file.PageWriter) error {
	values := &w.dictionary.values
	plain := appendPlain(make([]byte, 0, plainBytes(values)), values, 0, values.Values())
	page := file.NewDictionaryPage(memory.NewBufferBytes(plain), int32(values.Values()), parquet.Encodings.Plain)
	defer page.Release()
	_, err := pager.WriteDictionaryPage(page)
	return err
}

// writePage writes the current page.
func (w *chunkWriter) writePage(pager file.PageWriter, entries int, inDictionary bool) error {
	if len(w.page) > math.MaxInt32 {
		return fmt.Errorf("a page has %d bytes, but Parquet allows at most %d", len(w.page), math.MaxInt32)
	}
	body, encoding := w.page, parquet.Encodings.Plain
	if pager.HasCompressor() {
		body = w.compress(body)
	}
	if inDictionary {
		encoding = parquet.Encodings.RLEDict
	}
	page := file.NewDataPageV1(memory.NewBufferBytes(body), int32(entries), encoding, parquet.Encodings.RLE, parquet.Encodings.RLE, int32(len(w.page)))
	defer page.Release()
	_, err := pager.WriteDataPage(page)
	return err
}

// fill encodes a part of column c as a page: levels, then values.
func (w *chunkWriter) fill(c *columns.Column, from, to columnPosition, inDictionary bool) {
	w.page = w.page[:0]
	if c.MaxRep > 0 {
		w.page = appendLevels(w.page, c.Rep[from.entry:to.entry], c.MaxRep)
	}
	if c.MaxDef > 0 {
		w.page = appendLevels(w.page, c.Def[from.entry:to.entry], c.MaxDef)
	}
	if inDictionary {
		// Parquet expects one byte with the bit width before the indexes.
		width := w.dictionary.width()
		w.page = appendRuns(append(w.page, byte(width)), w.dictionary.indexes[from.value:to.value], width)
		return
	}
	w.page = appendPlain(w.page, c, from.value, to.value)
}

// appendLevels appends the encoded levels, prefixed with their length in bytes.
func appendLevels(dst []byte, levels []int16, largest int16) []byte {
	at := len(dst)
	dst = appendRuns(append(dst, 0, 0, 0, 0), levels, bits.Len16(uint16(largest)))
	binary.LittleEndian.PutUint32(dst[at:], uint32(len(dst)-at-4))
	return dst
}

// columnPosition is a position between two entries of a column. value counts the non-null values
// before it.
type columnPosition struct{ entry, value int }

// next returns the end of the page that begins here. Rows are not split.
func (p columnPosition) next(c *columns.Column) columnPosition {
	all := columnPosition{entries(c), c.Values()}
	if plainBytes(c) <= pageBytes {
		return all
	}
	size := 0
	for ; p.entry < all.entry; p.entry++ {
		// Repetition level 0 marks the first entry of a row.
		if size >= pageBytes && (c.MaxRep == 0 || c.Rep[p.entry] == 0) {
			break
		}
		// Only an entry at the highest definition level has a value.
		if c.MaxDef == 0 || c.Def[p.entry] == c.MaxDef {
			size += valueBytes(c, p.value)
			p.value++
		}
	}
	return p
}

// entries is the number of values and nulls.
func entries(c *columns.Column) int {
	if c.MaxDef > 0 {
		return len(c.Def)
	}
	return c.Values()
}

func valueBytes(c *columns.Column, v int) int {
	switch c.Store {
	case columns.Bytes:
		return 4 + len(c.Value(v))
	case columns.Longs, columns.Doubles:
		return 8
	case columns.Bools:
		return 1
	}
	return 4
}

// plainBytes estimates the size of the values in plain encoding.
func plainBytes(c *columns.Column) int {
	return len(c.Data) + 4*(len(c.Ends)+len(c.Ints)+len(c.Floats)) + 8*(len(c.Longs)+len(c.Doubles)) + len(c.Bools)/8
}

// appendPlain appends values [from, to) in Parquet's plain encoding.
func appendPlain(dst []byte, c *columns.Column, from, to int) []byte {
	switch c.Store {
	case columns.Bools:
		for ; from < to; from += 8 {
			b := byte(0)
			for i, v := range c.Bools[from:min(from+8, to)] {
				if v {
					b |= 1 << i
				}
			}
			dst = append(dst, b)
		}
	case columns.Ints:
		for _, v := range c.Ints[from:to] {
			dst = binary.LittleEndian.AppendUint32(dst, uint32(v))
		}
	case columns.Longs:
		for _, v := range c.Longs[from:to] {
			dst = binary.LittleEndian.AppendUint64(dst, uint64(v))
		}
	case columns.Floats:
		for _, v := range c.Floats[from:to] {
			dst = binary.LittleEndian.AppendUint32(dst, math.Float32bits(v))
		}
	case columns.Doubles:
		for _, v := range c.Doubles[from:to] {
			dst = binary.LittleEndian.AppendUint64(dst, math.Float64bits(v))
		}
	case columns.Bytes:
		fixed := c.Kind != columns.String && c.Kind != columns.Binary
		for v := from; v < to; v++ {
			value := c.Value(v)
			if !fixed {
				dst = binary.LittleEndian.AppendUint32(dst, uint32(len(value)))
			}
			dst = append(dst, value...)
		}
	}
	return dst
}

// setStatistics records the null count, minimum and maximum, which engines use to skip row groups.
func setStatistics(chunk *metadata.ColumnChunkMetaDataBuilder, values *columns.Column, nulls int) error {
	descr, n := chunk.Descr(), int64(nulls)
	if descr.SortOrder() == pqschema.SortUNKNOWN {
		return nil
	}
	all := metadata.NewStatistics(descr, memory.DefaultAllocator)
	switch s := all.(type) {
	case *metadata.BooleanStatistics:
		s.Update(values.Bools, n)
	case *metadata.Int32Statistics:
		s.Update(values.Ints, n)
	case *metadata.Int64Statistics:
		s.Update(values.Longs, n)
	case *metadata.Float32Statistics:
		s.Update(values.Floats, n)
	case *metadata.Float64Statistics:
		s.Update(values.Doubles, n)
	case *metadata.ByteArrayStatistics:
		s.Update(extremeBytes(values), n)
	case *metadata.FixedLenByteArrayStatistics:
		fixed := make([]parquet.FixedLenByteArray, values.Values())
		for i := range fixed {
			fixed[i] = values.Value(i)
		}
		s.Update(fixed, n)
	default:
		return fmt.Errorf("no statistics for %s", descr.PhysicalType())
	}
	encoded, err := all.Encode()
	if err != nil {
		return err
	}
	encoded.ApplyStatSizeLimits(int(writerProperties.MaxStatsSizeFor(descr.Path())))
	encoded.Signed = descr.SortOrder() == pqschema.SortSIGNED
	chunk.SetStats(encoded)
	return nil
}

// extremeBytes returns the minimum and maximum value, or nil if the column has no values.
func extremeBytes(c *columns.Column) []parquet.ByteArray {
	if len(c.Ends) == 0 {
		return nil
	}
	lo, hi := c.Value(0), c.Value(0)
	for i := range c.Ends {
		v := c.Value(i)
		if bytes.Compare(v, lo) < 0 {
			lo = v
		} else if bytes.Compare(v, hi) > 0 {
			hi = v
		}
	}
	// The library copies each value twice, and only then drops one above its limit.
	const tooLong = int(parquet.DefaultMaxStatsSize) + 1
	return []parquet.ByteArray{lo[:min(len(lo), tooLong)], hi[:min(len(hi), tooLong)]}
}
