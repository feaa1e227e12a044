package tablefile

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"

	"tidewater/internal/guard"
	"tidewater/internal/record"
)

// The broker reads data files for merges and for the console, and only those that it has written.
// But it knows them by their names, and an engine can write any bytes under such a name. So a file
// must be encoded as the broker's are, and none of its sizes is used before it is checked.

const (
	parquetMagic   = "PAR1"
	footerBytesMax = 32 << 20
	// chunkBytesMax limits a column chunk, which the library reads at once.
	chunkBytesMax = 256 << 20
	// pageHeaderBytesMax limits the header of a page. For a longer one, the library enlarges the
	// column's read buffer outside its allocator.
	pageHeaderBytesMax = 16 << 10
	// FooterMemoryMax is enough for the decoded footer of a file with 100,000 column chunks.
	FooterMemoryMax = 160 << 20
)

// The library decompresses a page whatever size the page declares, and has no option against that.
// Its table of codecs has no lock, so the codecs are replaced before anything runs.
func init() {
	codec, _ := compress.GetCodec(compress.Codecs.Zstd) // the library has registered it
	streams, _ := codec.(compress.StreamingCodec)
	compress.RegisterCodec(compress.Codecs.Zstd, limitedZstd{codec, streams})
	codec, _ = compress.GetCodec(compress.Codecs.Snappy)
	streams, _ = codec.(compress.StreamingCodec)
	compress.RegisterCodec(compress.Codecs.Snappy, limitedSnappy{codec, streams})
	codec, _ = compress.GetCodec(compress.Codecs.Gzip)
	streams, _ = codec.(compress.StreamingCodec)
	compress.RegisterCodec(compress.Codecs.Gzip, limitedStream{countedGzip{codec}, streams})
	codec, _ = compress.GetCodec(compress.Codecs.Brotli)
	streams, _ = codec.(compress.StreamingCodec)
	compress.RegisterCodec(compress.Codecs.Brotli, limitedStream{codec, streams})
}

// countedGzip limits the blocks of a page.
type countedGzip struct{ compress.Codec }

func (countedGzip) DecodeWithError(dst, src []byte) ([]byte, error) {
	return dst, record.DecodeGzip(dst, src)
}

// limitedStream wraps a codec that takes a nil buffer for no limit. A page that declares no bytes
// has such a buffer.
type limitedStream struct {
	compress.Codec
	compress.StreamingCodec
}

func (s limitedStream) DecodeWithError(dst, src []byte) ([]byte, error) {
	if dst == nil {
		return nil, nil
	}
	return compress.Decode(s.Codec, dst, src)
}

// limitedSnappy decodes no more than fits into the buffer that it is given.
type limitedSnappy struct {
	compress.Codec
	compress.StreamingCodec
}

func (s limitedSnappy) DecodeWithError(dst, src []byte) ([]byte, error) {
	if size, _ := binary.Uvarint(src); size > uint64(len(dst)) {
		return nil, errPage
	}
	return compress.Decode(s.Codec, dst, src)
}

// limitedZstd decodes no more than fits into the buffer that it is given.
type limitedZstd struct {
	compress.Codec
	compress.StreamingCodec
}

func (limitedZstd) DecodeWithError(dst, src []byte) ([]byte, error) {
	if err := new(record.Work).CheckZstd(src); err != nil {
		return nil, err
	}
	return record.DecodeZstd(dst[:0], src)
}

// Parquet is a data file whose footer was checked.
type Parquet struct {
	Meta *metadata.FileMetaData
	// FooterMemory is about how many bytes Meta takes. That can be 1,000 times the size of the file.
	FooterMemory int64
	body         *io.SectionReader
}

// Size returns the size of the file in bytes.
func (p *Parquet) Size() int64 { return p.body.Size() }

// readFooter returns the footer of a file of this size. It first passes the footer's length to
// reserve, unless that is nil.
func readFooter(body io.ReaderAt, size int64, reserve func(bytes int64) error) ([]byte, error) {
	// A file ends with its footer, the footer's size, and "PAR1".
	var end [8]byte
	if size < int64(len(end)) {
		return nil, refused(errFooter)
	}
	if err := fill(body, end[:], size-8); err != nil {
		return nil, err
	}
	length := int64(binary.LittleEndian.Uint32(end[:]))
	if string(end[4:]) != parquetMagic || length > min(footerBytesMax, size-8) {
		return nil, refused(errFooter)
	}
	if reserve != nil {
		if err := reserve(length); err != nil {
			return nil, err
		}
	}
	footer := make([]byte, length)
	return footer, fill(body, footer, size-8-length)
}

// OpenParquet reads the footer of a file of this size, if it fits into memoryMax bytes when
// decoded. The error is that of body, or wraps ErrRefused.
func OpenParquet(body io.ReaderAt, size, memoryMax int64) (*Parquet, error) {
	footer, err := readFooter(body, size, nil)
	if err != nil {
		return nil, err
	}
	p := &Parquet{body: io.NewSectionReader(body, 0, size)}
	p.FooterMemory, err = checkFooter(footer)
	if err == nil && p.FooterMemory > memoryMax {
		err = fmt.Errorf("its footer needs more than %d MiB of memory", memoryMax>>20)
	}
	if err == nil {
		err = guard.Call(func() error { return p.decodeFooter(footer) })
	}
	if err != nil {
		return nil, refused(err)
	}
	return p, nil
}

// ColumnIDs returns the field ids of the top columns of a Parquet file of any writer. The error is
// that of body, or wraps ErrRefused.
func ColumnIDs(body io.ReaderAt, size int64) (ids []int, _ error) {
	footer, err := readFooter(body, size, nil)
	if err != nil {
		return nil, err
	}
	err = guard.Call(func() error {
		if err := (&footerWalker{cursor: cursor{rest: footer}, anyWriter: true}).check(); err != nil {
			return err
		}
		meta, err := metadata.NewFileMetaData(footer, nil)
		for i := 0; err == nil && i < meta.Schema.Root().NumFields(); i++ {
			ids = append(ids, int(meta.Schema.Root().Field(i).FieldID()))
		}
		return err
	})
	if err != nil {
		return nil, refused(err)
	}
	return ids, nil
}

func (p *Parquet) decodeFooter(footer []byte) (err error) {
	if p.Meta, err = metadata.NewFileMetaData(footer, nil); err != nil {
		return err
	}
	dropUnusedLists(p.Meta)
	p.Meta.SetSourceFileSize(p.body.Size())
	// All chunks together must fit into the file. Otherwise a footer could list the same bytes
	// thousands of times, and a small file would take hours to read.
	room := p.body.Size()
	for i := range p.Meta.NumRowGroups() {
		group := p.Meta.RowGroup(i)
		if group.NumColumns() != p.Meta.Schema.NumColumns() {
			return errFooter
		}
		for j := range group.NumColumns() {
			chunk, err := group.ColumnChunk(j)
			if err != nil {
				return err
			}
			codec, size := chunk.Compression(), chunk.TotalCompressedSize()
			if codec != compress.Codecs.Zstd && codec != compress.Codecs.Uncompressed || size < 0 || size > min(room, chunkBytesMax) {
				return errFooter
			}
			room -= size
		}
	}
	return nil
}

// dropUnusedLists removes what the library copies for each reader of a column, and does not need.
func dropUnusedLists(m *metadata.FileMetaData) {
	for _, group := range m.RowGroups {
		group.SortingColumns = nil
		for _, c := range group.Columns {
			if c.MetaData != nil {
				c.MetaData.Encodings, c.MetaData.EncodingStats = nil, nil
			}
		}
	}
}

// Column returns the reader of a column chunk, which the caller closes. It fails at a page that is
// not encoded like those of the broker. The library decodes a dictionary outside the allocator of
// props, so reserve gets these bytes first, and may refuse them.
func (p *Parquet) Column(group, column int, props *parquet.ReaderProperties, reserve func(bytes int64) error) (file.ColumnChunkReader, error) {
	limited, stored := *props, p.Meta.RowGroups[group].Columns[column].MetaData.TotalCompressedSize
	limited.MaxCompressedPageSize = min(props.GetMaxCompressedPageSize(), storedPageBytesMax(stored))
	r, err := file.NewParquetReader(p.body, file.WithMetadata(p.Meta), file.WithReadProps(&limited))
	if err != nil {
		return nil, err
	}
	pages, err := r.RowGroup(group).GetColumnPageReader(column)
	if err != nil {
		return nil, err
	}
	pages.SetMaxPageHeaderSize(pageHeaderBytesMax)
	room, leaf := int64(chunkBytesMax), p.Meta.Schema.Column(column)
	check := func(page file.Page) error {
		if err := checkOwnPage(page, &room); err != nil {
			return err
		}
		return reserve(dictionaryMemory(page, leaf))
	}
	return checkedColumn(r, leaf, pages, check, props), nil
}

// checkedColumn returns a reader of the column that decodes only the pages that pass check.
func checkedColumn(r *file.Reader, column *pqschema.Column, pages file.PageReader, check func(file.Page) error,
	props *parquet.ReaderProperties,
) file.ColumnChunkReader {
	//lint:ignore SA1019 the library has no other way to see a page before it is decoded
	return file.NewColumnReader(column, &checkedPages{PageReader: pages, check: check}, props.Allocator(), r.BufferPool())
}

// checkedPages passes on only pages that pass check.
type checkedPages struct {
	file.PageReader
	check func(file.Page) error
	err   error
}

// dictionaryValueCost is the memory for a value of a dictionary, without its bytes.
const dictionaryValueCost = 24

// dictionaryMemory returns the memory for the decoded values of a dictionary page, and 0 for other
// pages. The library decodes them into one slice, and appends that to another.
func dictionaryMemory(page file.Page, column *pqschema.Column) int64 {
	if _, ok := page.(*file.DictionaryPage); !ok {
		return 0
	}
	// That slice can grow again while the one of the last row group is alive. This happens in one
	// column at a time, so it matters only above the usual size of a dictionary, 1 MiB.
	const usualValuesMax, copies, furtherCopies = 1 << 18, 2, 3
	values := int64(max(page.NumValues(), 0))
	return int64(column.PhysicalType().ByteSize()) * (copies*values + furtherCopies*max(values-usualValuesMax, 0))
}

// checkOwnPage accepts only a page whose values take memory in proportion to its bytes, and
// subtracts these from room.
func checkOwnPage(page file.Page, room *int64) error {
	*room -= int64(len(page.Data()))
	if _, ok := page.(*file.DictionaryPage); ok {
		*room -= dictionaryValueCost * int64(max(page.NumValues(), 0))
	}
	// The decoders of the other encodings allocate by a number inside the page.
	switch parquet.Encoding(page.Encoding()) {
	case parquet.Encodings.Plain, parquet.Encodings.PlainDict, parquet.Encodings.RLEDict, parquet.Encodings.RLE:
	default:
		return refused(errors.New("a page has an encoding that the broker does not write"))
	}
	if *room < 0 {
		return refused(errors.New("its pages need too much memory"))
	}
	return nil
}

func (c *checkedPages) Next() bool {
	if c.err != nil || !c.PageReader.Next() {
		return false
	}
	c.err = c.check(c.Page())
	return c.err == nil
}

func (c *checkedPages) Err() error {
	if c.err != nil {
		return c.err
	}
	return c.PageReader.Err()
}

func (c *checkedPages) GetDictionaryPage() (*file.DictionaryPage, error) {
	page, err := c.PageReader.GetDictionaryPage()
	if err == nil && page != nil {
		err = c.check(page)
	}
	return page, err
}
