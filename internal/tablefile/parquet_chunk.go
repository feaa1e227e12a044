package tablefile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/bits"

	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/file"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"

	"tidewater/internal/limit/turns"
)

const (
	// levelCost is the memory for a value or a null in a batch, without the bytes of a text.
	levelCost = 16
	// pageBytesMax limits a decompressed page. DuckDB writes up to 100 MB.
	pageBytesMax = 128 << 20
	// deltaBlockMax limits the values in a block of a delta encoding. Writers use 128 to 2,048.
	deltaBlockMax = 1 << 14
	// columnCost is the memory for the reader of a column.
	columnCost = 32 << 10
	// brotliCost is the memory for a decoder of Brotli. However small a page is, it can request a
	// window of 16 MiB, which grows by copying.
	brotliCost = 32 << 20
	// brotliPageWork counts the time for that window as decoded bytes. The 20,000 values of an
	// ordinary page count more.
	brotliPageWork = 256 << 10
)

var (
	errDecoded = errors.New("its values are too many or too large for a file of its size")
	errPage    = errors.New("a page is malformed")
	errNoType  = errors.New("it is binary, and its logical type is null or unknown")
)

// columnMemory is the memory that the library needs for one column.
type columnMemory struct {
	held int64 // the current chunk, its dictionary and its largest pages
	// last has the sizes of the newest rows, as a ring. A batch may begin at any row, and span row
	// groups. sum is their sum, and batch its maximum in the current chunk.
	last       []int64
	at         int
	sum, batch int64
}

// chunkMeter decodes a column chunk, and keeps no value.
type chunkMeter struct {
	view   *parquetView
	use    *columnMemory
	column *pqschema.Column
	levels *nesting
	// pageBytes is the memory for the largest page of each encoding. Each decoder keeps its last page.
	pageBytes map[parquet.Encoding]int64
	encoding  parquet.Encoding // of the current page
	rows      int64
	pageWork  int64 // what each page counts in addition to its bytes
}

// measure checks a chunk. It replaces the column's last chunk in memory.
func (v *parquetView) measure(c chunkRange, stored []byte) error {
	if v.columns[c.column] == nil {
		v.columns[c.column] = &columnMemory{last: make([]int64, v.rows.plan.BatchRows)}
	}
	m := &chunkMeter{view: v, use: v.columns[c.column], column: v.meta.Schema.Column(c.column), pageBytes: map[parquet.Encoding]int64{}}
	if isUntypedBinary(m.column) {
		return errNoType
	}
	m.levels = newNesting(m.column, v.seed)
	if err := m.hold(columnCost + m.fixedBuffer() + c.size - m.use.held); err != nil {
		return err
	}
	v.batch, m.use.batch = v.batch-m.use.batch+m.use.sum, m.use.sum

	props := parquet.NewReaderProperties(memory.NewGoAllocator())
	props.MaxUncompressedPageSize = v.rows.plan.limit(pageBytesMax)
	listed, decoder := v.meta.RowGroups[c.group].Columns[c.column].MetaData, int64(0)
	if compress.Compression(listed.Codec) == compress.Codecs.Brotli {
		decoder, m.pageWork = brotliCost, brotliPageWork
	}
	if v.rows.job != nil {
		// A page is decompressed before its check. So reserve what the footer declares, and allow no more.
		declared := min(max(listed.TotalUncompressedSize, 0), props.MaxUncompressedPageSize)
		if err := v.rows.expect(declared + decoder); err != nil {
			return err
		}
		props.MaxUncompressedPageSize = min(props.MaxUncompressedPageSize, max(declared, turns.SmallBytes))
	}
	props.MaxCompressedPageSize = min(v.rows.plan.limit(props.GetMaxCompressedPageSize()), storedPageBytesMax(c.size))
	// A buffer spares a second copy of a large chunk. It must hold the header of a page.
	props.BufferedStreamEnabled, props.BufferSize = c.size > 8<<20, 8<<20
	r, err := file.NewParquetReader(io.NewSectionReader(bufferedRange{c.at, stored}, 0, v.body.Size()), file.WithMetadata(v.meta), file.WithReadProps(props))
	if err != nil {
		return err
	}
	pages, err := r.RowGroup(c.group).GetColumnPageReader(c.column)
	if err != nil {
		return err
	}
	chunk := checkedColumn(r, m.column, pages, m.page, props)
	defer chunk.Close()
	// The library also finds the dictionary by its offset, and then does not look at the page's type.
	dictionary, err := pages.GetDictionaryPage()
	if err != nil {
		return err
	}
	if dictionary != nil && (dictionary.Type() != file.PageTypeDictionaryPage || int64(dictionary.NumValues())*dictionaryValueCost > heldBytesMax) {
		return errPage
	}
	if err := m.values(chunk); err != nil {
		return err
	}
	if want := v.meta.RowGroups[c.group].NumRows; m.rows != want {
		return fmt.Errorf("it has %d rows, and the footer says %d", m.rows, want)
	}
	return m.levels.compare(c.group, v.structs)
}

// isUntypedBinary reports whether the library would return nulls for a column, and keep its values
// until the end of the file. Engines store a column of nulls as integers.
func isUntypedBinary(c *pqschema.Column) bool {
	isBinary := c.PhysicalType() == parquet.Types.ByteArray || c.PhysicalType() == parquet.Types.FixedLenByteArray
	return isBinary && (!c.LogicalType().IsValid() || c.LogicalType().Equals(pqschema.NullLogicalType{}))
}

// fixedBuffer returns the memory that the library allocates for a column of a fixed type before it
// reads values. It makes room for up to 1,024 of them, however small the batch or the row group is,
// and rounds that up to the next power of two.
func (m *chunkMeter) fixedBuffer() int64 {
	values := int64(BatchRowsMax)
	if m.column.MaxRepetitionLevel() == 0 {
		values = min(values, 2*m.view.meta.NumRows)
	}
	return 2 * values * int64(max(m.column.TypeLength(), 0))
}

func (m *chunkMeter) hold(bytes int64) error {
	m.use.held, m.view.held = m.use.held+bytes, m.view.held+bytes
	return m.view.rows.reserve(bytes, 0)
}

// page checks a page before its values are decoded.
func (m *chunkMeter) page(page file.Page) error {
	size, values := int64(len(page.Data())), int64(page.NumValues())
	if m.view.room -= size + m.pageWork; m.view.room < 0 {
		return errDecoded
	}
	if _, ok := page.(*file.DictionaryPage); ok {
		return m.hold(size + max(values*dictionaryValueCost, dictionaryMemory(page, m.column)))
	}
	// The library takes a page without values for the end of the chunk, but not in all its readers.
	if values == 0 {
		return errPage
	}
	switch m.encoding = parquet.Encoding(page.Encoding()); m.encoding {
	case parquet.Encodings.Plain, parquet.Encodings.PlainDict, parquet.Encodings.RLEDict, parquet.Encodings.RLE:
	case parquet.Encodings.ByteStreamSplit:
		if m.lacksValues(page, m.splitValues(page)) {
			return errPage
		}
	case parquet.Encodings.DeltaBinaryPacked, parquet.Encodings.DeltaLengthByteArray, parquet.Encodings.DeltaByteArray:
		size += 8 * values // all lengths are decoded at once
		if err := m.checkDelta(page); err != nil {
			return err
		}
	default:
		return fmt.Errorf("a page has the encoding %s", m.encoding)
	}
	more := max(size-m.pageBytes[m.encoding], 0)
	m.pageBytes[m.encoding] += more
	return m.hold(more)
}

// lacksValues reports whether a page without levels stores fewer values than its header says. The
// library would loop forever. meterValues checks the pages with levels.
func (m *chunkMeter) lacksValues(page file.Page, stored int64) bool {
	return m.column.MaxDefinitionLevel() == 0 && stored < int64(page.NumValues())
}

// splitValues returns the number of values in a page without levels that has split byte streams.
func (m *chunkMeter) splitValues(page file.Page) int64 {
	size, width := int64(len(page.Data())), m.column.PhysicalType().ByteSize()
	if p, ok := page.(*file.DataPageV2); ok { // the library skips these bytes in any column
		size -= int64(p.RepetitionLevelByteLen()) + int64(p.DefinitionLevelByteLen())
	}
	if m.column.PhysicalType() == parquet.Types.FixedLenByteArray {
		width = max(m.column.TypeLength(), 1)
	}
	return size / int64(width)
}

// checkDelta checks the block sizes in a page with a delta encoding. The library allocates by them.
func (m *chunkMeter) checkDelta(page file.Page) error {
	c := &cursor{rest: page.Data()}
	// The levels come first.
	switch p := page.(type) {
	case *file.DataPageV2:
		c.take(int64(p.RepetitionLevelByteLen()) + int64(p.DefinitionLevelByteLen()))
	case *file.DataPageV1:
		skip := func(level int16, encoding parquet.Encoding) {
			if level > 0 && encoding != parquet.Encodings.RLE {
				c.take((int64(p.NumValues())*int64(bits.Len16(uint16(level))) + 7) / 8)
			} else if level > 0 {
				if length := c.take(4); len(length) == 4 {
					c.take(int64(binary.LittleEndian.Uint32(length)))
				}
			}
		}
		skip(m.column.MaxRepetitionLevel(), p.RepetitionLevelEncoding())
		skip(m.column.MaxDefinitionLevel(), p.DefinitionLevelEncoding())
	}
	// This encoding has the lengths of prefixes, and then those of suffixes.
	if m.encoding == parquet.Encodings.DeltaByteArray {
		skipDeltas(c)
	}
	if _, _, count := deltaHeader(c); c.err != nil || m.lacksValues(page, int64(count)) {
		return errPage
	}
	return nil
}

// deltaHeader reads the start of delta-encoded numbers, including the first one.
func deltaHeader(c *cursor) (block, parts, count uint64) {
	block, parts, count = unsigned(c), unsigned(c), unsigned(c)
	if unsigned(c); block > deltaBlockMax || parts == 0 || parts > block {
		c.fail(errPage)
	}
	return block, parts, count
}

// skipDeltas passes delta-encoded numbers. A block has its smallest delta, the bit width of each
// part, and the parts that have numbers.
func skipDeltas(c *cursor) {
	block, parts, count := deltaHeader(c)
	for done := uint64(1); done < count && c.err == nil; {
		unsigned(c)
		for _, width := range c.take(int64(parts)) {
			if done < count {
				c.take(int64(block / parts * uint64(width) / 8))
				done += block / parts
			}
		}
	}
}

func unsigned(c *cursor) uint64 {
	v, n := binary.Uvarint(c.rest)
	if n <= 0 {
		c.fail(errPage)
		return 0
	}
	c.rest = c.rest[n:]
	return v
}

// values decodes all values of a chunk.
func (m *chunkMeter) values(chunk file.ColumnChunkReader) error {
	switch r := chunk.(type) {
	case *file.BooleanColumnChunkReader:
		return meterValues(m, r, r.ReadBatch, nil)
	case *file.Int32ColumnChunkReader:
		return meterValues(m, r, r.ReadBatch, nil)
	case *file.Int64ColumnChunkReader:
		return meterValues(m, r, r.ReadBatch, nil)
	case *file.Int96ColumnChunkReader:
		return meterValues(m, r, r.ReadBatch, nil)
	case *file.Float32ColumnChunkReader:
		return meterValues(m, r, r.ReadBatch, nil)
	case *file.Float64ColumnChunkReader:
		return meterValues(m, r, r.ReadBatch, nil)
	case *file.ByteArrayColumnChunkReader:
		return meterValues(m, r, r.ReadBatchInPage, parquet.ByteArray.Len)
	case *file.FixedLenByteArrayColumnChunkReader:
		return meterValues(m, r, r.ReadBatchInPage, nil)
	}
	return errFooter
}

func meterValues[T any](m *chunkMeter, chunk file.ColumnChunkReader, read func(int64, []T, []int16, []int16) (int64, int, error), size func(T) int) error {
	const step = 512
	values, def, rep := make([]T, step), make([]int16, step), make([]int16, step)
	// A null of a fixed type takes as much as a value.
	each, present := levelCost+int64(max(m.column.TypeLength(), 0)), m.column.MaxDefinitionLevel()
	for chunk.HasNext() {
		n := int64(step)
		if m.encoding == parquet.Encodings.DeltaByteArray && size != nil || each > step {
			n = 1 // each value is a new copy, and may be as large as the page
		}
		entries, decoded, err := read(n, values, def, rep)
		// If the next page is invalid, read returns no error yet, and its next call would never end.
		if err != nil || entries == 0 || chunk.Err() != nil {
			return errors.Join(errPage, err, chunk.Err())
		}
		texts, next := int64(0), 0
		for i := range entries {
			if !m.levels.add(def[i], rep[i]) {
				return errLevels
			}
			cost := each
			if rep[i] > 0 {
				cost += m.view.rows.plan.ItemFill
			}
			if size != nil && def[i] == present {
				text := int64(size(values[next]))
				cost, texts = cost+text, texts+text
			}
			if def[i] == present {
				next++
			}
			m.add(cost, rep[i] == 0)
		}
		if next != decoded { // the library would take the missing values from an earlier page
			return errPage
		}
		clear(values[:decoded]) // each text keeps the buffer of its page
		if err := m.checkUse(entries*each, texts); err != nil {
			return err
		}
	}
	return chunk.Err()
}

// add counts an entry, which may be the first of a row.
func (m *chunkMeter) add(cost int64, first bool) {
	u := m.use
	if first {
		if m.rows, u.at = m.rows+1, u.at+1; u.at == len(u.last) {
			u.at = 0
		}
		u.sum, u.last[u.at] = u.sum-u.last[u.at], 0
	}
	u.last[u.at] += cost
	if u.sum += cost; u.sum > u.batch {
		m.view.batch, u.batch = m.view.batch+u.sum-u.batch, u.sum
	}
}

// checkUse checks the limits after some entries were added. They take fixed bytes, and texts more.
func (m *chunkMeter) checkUse(fixed, texts int64) error {
	v := m.view
	if v.room -= fixed + texts; v.room < 0 {
		return errDecoded
	}
	if v.rows.plan.RowFill > fillBytesMax {
		return errLargeFill
	}
	rows := int64(v.rows.plan.BatchRows)
	if v.rows.tooLarge(v.batch + rows*v.rows.plan.RowFill) {
		return ErrLargeBatch
	}
	v.rows.batch = max(v.rows.batch, v.batch, rows*v.rows.plan.RowFill/batchCopies)
	kept := int64(0)
	if v.role == EqualityDeletes {
		kept = 2 * (fixed + texts)
	} else if v.role == PositionDeletes && m.encoding != parquet.Encodings.RLEDict && m.encoding != parquet.Encodings.PlainDict {
		kept = texts // the library collects the paths in a dictionary
	}
	return v.rows.reserve(0, kept)
}

// storedPageBytesMax returns the limit for a page of a chunk. The library allocates what a page
// claims before it reads. It pads the chunks of old writers with up to 100 bytes.
func storedPageBytesMax(chunkBytes int64) int64 { return max(chunkBytes, 0) + 100 }
