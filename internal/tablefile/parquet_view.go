package tablefile

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"slices"
	"sync/atomic"

	"github.com/apache/arrow-go/v18/parquet/metadata"
)

// All values of a file, decoded, may take decodedBase and decodedRatio times its size, up to
// decodedBytesMax. This limits the time that a small file can take.
const decodedBase, decodedRatio, decodedBytesMax = 4 << 30, 1000, 256 << 30

// footerGrowth is about how many times its size a decoded footer takes.
const footerGrowth = 6

// The library allocates a chunk before the view sees its read. So a file keeps room for its largest
// unread chunk above largeChunkBytes, even if that column is not wanted.
const largeChunkBytes = 4 << 20

// parquetView passes on a cleaned footer of any writer's Parquet file, and checks each column chunk
// when the library reads it. Columns that nobody reads cost nothing.
type parquetView struct {
	rows   *Rows
	role   Role
	body   *io.SectionReader
	meta   *metadata.FileMetaData
	tail   bufferedRange
	chunks []chunkRange // sorted; they do not overlap
	// partial is the chunk of which the library has last read a part, to look at its dictionary.
	partial atomic.Pointer[bufferedRange]

	// Rows.mu guards the rest.
	unread  []int64 // the sizes of the large chunks that were not loaded yet, sorted
	columns map[int]*columnMemory
	structs map[structKey]uint64 // hashes of levels, with seed
	seed    maphash.Seed
	// held and batch are the sums over columns. room is how much may still be decoded.
	held, batch, room int64
}

type chunkRange struct {
	at, size      int64
	group, column int
}

func openParquetView(rows *Rows, role Role, body *io.SectionReader) (*parquetView, error) {
	footer, err := readFooter(body, body.Size(), func(bytes int64) error {
		return rows.check(func() error { return rows.expectFooter(bytes * footerGrowth) })
	})
	if err != nil {
		return nil, err
	}
	footerAt := body.Size() - 8 - int64(len(footer))
	v := &parquetView{rows: rows, role: role, body: body, columns: map[int]*columnMemory{}, structs: map[structKey]uint64{}, seed: maphash.MakeSeed(),
		room: min(decodedBase+decodedRatio*body.Size(), decodedBytesMax)}
	return v, rows.check(func() error {
		w := &footerWalker{cursor: cursor{rest: footer}, anyWriter: true}
		if err := w.check(); err != nil {
			return err
		}
		if err := rows.expectFooter(2 * w.cost()); err != nil { // the view and the library each keep a copy
			return err
		}
		if footer, err = cleanFooter(rows.ctx, footer); err != nil {
			return err
		}
		if v.meta, err = metadata.NewFileMetaData(footer, nil); err != nil {
			return err
		}
		v.meta.SetSourceFileSize(body.Size())
		// The file must not get shorter, because the library splits it by the size in its manifest.
		v.tail.bytes = append(binary.LittleEndian.AppendUint32(footer, uint32(len(footer))), parquetMagic...)
		v.tail.at = max(body.Size()-int64(len(v.tail.bytes)), footerAt)
		if err := v.listChunks(); err != nil {
			return err
		}
		if role == PositionDeletes {
			rows.positions += v.meta.NumRows
		}
		return rows.reserve(0, v.meta.NumRows*map[Role]int64{PositionDeletes: positionCost, EqualityDeletes: keyCost}[role])
	})
}

// cleanFooter returns a footer without what the library would decode unchecked, and does not need:
// Arrow's own schema, Bloom filters, page indexes, and row groups without rows.
func cleanFooter(ctx context.Context, footer []byte) ([]byte, error) {
	m, err := metadata.NewFileMetaData(footer, nil)
	if err != nil {
		return nil, err
	}
	if m.IsSetEncryptionAlgorithm() {
		return nil, errors.New("it is encrypted")
	}
	dropUnusedLists(m)
	groups := m.RowGroups
	m.FileMetaData.KeyValueMetadata, m.RowGroups, m.NumRows = nil, groups[:0], 0
	for _, group := range groups {
		if group.NumRows < 0 || group.NumRows > RowsMax-m.NumRows {
			return nil, fmt.Errorf("it has more than %d rows", RowsMax)
		}
		if m.NumRows += group.NumRows; group.NumRows > 0 {
			m.RowGroups = append(m.RowGroups, group)
		}
		for _, c := range group.Columns {
			if c.MetaData == nil || c.CryptoMetadata != nil {
				return nil, errFooter
			}
			c.OffsetIndexOffset, c.OffsetIndexLength, c.ColumnIndexOffset, c.ColumnIndexLength = nil, nil, nil, nil
			c.MetaData.BloomFilterOffset, c.MetaData.BloomFilterLength = nil, nil
			if at := c.MetaData.GetDictionaryPageOffset(); at <= 0 || at >= c.MetaData.DataPageOffset {
				c.MetaData.DictionaryPageOffset = nil
			}
		}
	}
	return m.Serialize(ctx)
}

// listChunks finds the column chunks, and checks the sizes that the footer declares.
func (v *parquetView) listChunks() error {
	room, heldMax := v.room, v.rows.heldMax
	for i, group := range v.meta.RowGroups {
		if len(group.Columns) != v.meta.Schema.NumColumns() {
			return errFooter
		}
		// The library allocates the chunks of a group before it reads them.
		stored := int64(0)
		for j, c := range group.Columns {
			size := c.MetaData.TotalCompressedSize
			if size <= 0 || size > heldMax-stored {
				return fmt.Errorf("a row group is empty, or has more than %d MiB", heldMax>>20)
			}
			if room -= group.NumRows * levelCost; room < 0 {
				return errDecoded
			}
			if stored += size; size > largeChunkBytes {
				v.unread, v.rows.nextChunk = append(v.unread, size), max(v.rows.nextChunk, size)
			}
			v.chunks = append(v.chunks, chunkRange{at: cmp.Or(c.MetaData.GetDictionaryPageOffset(), c.MetaData.DataPageOffset),
				size: size, group: i, column: j})
		}
	}
	slices.Sort(v.unread)
	// Bytes that belong to two chunks would be checked as one column and decoded as another.
	slices.SortFunc(v.chunks, func(a, b chunkRange) int { return cmp.Compare(a.at, b.at) })
	end := int64(len(parquetMagic))
	for _, c := range v.chunks {
		if c.at < end || c.at > v.tail.at-c.size {
			return errOutside
		}
		end = c.at + c.size
	}
	if end > v.tail.at {
		return errOutside
	}
	return nil
}

func (v *parquetView) read(p []byte, at int64) error {
	if v.tail.copyTo(p, at) {
		return nil
	}
	i, starts := slices.BinarySearchFunc(v.chunks, at, func(c chunkRange, at int64) int { return cmp.Compare(c.at, at) })
	if starts && int64(len(p)) >= v.chunks[i].size {
		// The library reads a little past the chunks of some old writers.
		clear(p[v.chunks[i].size:])
		return v.load(v.chunks[i], p[:v.chunks[i].size])
	}
	if !starts {
		i--
	}
	if i < 0 || at >= v.chunks[i].at+v.chunks[i].size {
		return refused(errOutside)
	}
	c, whole := v.chunks[i], v.partial.Load()
	if whole == nil || whole.at != c.at {
		whole = &bufferedRange{at: c.at, bytes: make([]byte, c.size)}
		if err := v.load(c, whole.bytes); err != nil {
			return err
		}
		v.partial.Store(whole)
	}
	return fill(whole, p, at)
}

// load reads a chunk into p, and checks it.
func (v *parquetView) load(c chunkRange, p []byte) error {
	v.partial.Store(nil)
	if err := fill(v.body, p, c.at); err != nil {
		return err
	}
	return v.rows.check(func() error {
		if i, ok := slices.BinarySearch(v.unread, c.size); ok {
			if v.unread, v.rows.nextChunk = slices.Delete(v.unread, i, i+1), 0; len(v.unread) > 0 {
				v.rows.nextChunk = v.unread[len(v.unread)-1]
			}
		}
		if err := v.measure(c, p); err != nil {
			return fmt.Errorf("row group %d, column %d: %w", c.group, c.column, err)
		}
		return nil
	})
}

func (v *parquetView) size() int64 { return v.tail.at + int64(len(v.tail.bytes)) }

func (v *parquetView) release() {
	v.rows.held -= v.held
	v.held, v.batch = 0, 0
	clear(v.columns)
}
