package shared

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"

	"tidewater/internal/disk"
	"tidewater/internal/record"
)

// The contents of a shared file are a list of its large entries, in its last blocks.
const (
	contentsMagic     = "TWJC"
	contentsHeadBytes = 20
	rowBytes          = 40
	// contentsShare of a file is for its contents. That is enough for entries of 40 KiB and more.
	contentsShare = 1024
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// errContents: the contents of a file are damaged.
var errContents = errors.New("the list of its entries is damaged")

// Row describes one entry in the contents of a file.
type Row struct {
	Group record.PartitionID
	Index record.Index
	// From and To are the bytes [From, To) of the file that have the entry's record, and no other
	// entry. Both are multiples of a block.
	From, To int64
	// AfterCopied: there are entries between the previous row and this one. Segments have copies of
	// them.
	AfterCopied bool
}

// ContentsBytes returns the size of the contents of a file with fileBytes bytes, in whole blocks.
func ContentsBytes(fileBytes int64) int64 { return disk.RoundUp(fileBytes / contentsShare) }

// RowsMax returns how many rows fit into the contents of a file with fileBytes bytes.
func RowsMax(fileBytes int64) int {
	return int((ContentsBytes(fileBytes) - contentsHeadBytes) / rowBytes)
}

// WriteContents writes at most RowsMax rows, in the order of the file, to the end of f. It does not
// sync.
func WriteContents(f disk.File, fileBytes int64, use uint64, rows []Row) error {
	le := binary.LittleEndian
	whole := disk.Alloc(int(ContentsBytes(fileBytes)))
	b := append(whole[:0], contentsMagic...)
	b = le.AppendUint32(b, 0) // checksum, below
	b = le.AppendUint64(b, use)
	b = le.AppendUint32(b, uint32(len(rows)))
	for _, r := range rows {
		b = append(b, r.Group.Topic[:]...)
		b = le.AppendUint32(b, uint32(r.Group.Partition))
		b = le.AppendUint64(b, uint64(r.Index))
		b = le.AppendUint32(b, uint32(r.From/disk.BlockBytes))
		b = le.AppendUint32(b, uint32(r.To/disk.BlockBytes))
		flags := uint32(0)
		if r.AfterCopied {
			flags = 1
		}
		b = le.AppendUint32(b, flags)
	}
	le.PutUint32(b[4:], crc32.Checksum(b[8:], castagnoli))
	_, err := f.WriteAt(whole, fileBytes-int64(len(whole)))
	return err
}

// contents are the rows of a file. They divide it into ranges, which are numbered from 0:
//
//	| header | gap 0 | row 0 | gap 1 | row 1 | … | last gap | contents |
//	           0       1       2       3                     ^ end
type contents struct {
	rows []Row
	end  int64
}

// rangeOfRow returns the number of the range that has row i. The gaps next to it have the numbers
// before and after.
func rangeOfRow(i int) int { return 2*i + 1 }

// ranges returns the number of ranges.
func (c *contents) ranges() int { return rangeOfRow(len(c.rows)) }

// start returns where range n begins, which is where the one before it ends.
func (c *contents) start(n int) int64 {
	switch {
	case n == 0:
		return disk.BlockBytes
	case n == c.ranges():
		return c.end
	case n%2 == 1:
		return c.rows[n/2].From
	}
	return c.rows[n/2-1].To
}

// readContents reads the contents of the file of a use.
func readContents(f disk.File, use uint64) (*contents, error) {
	size, err := f.Size()
	if err != nil {
		return nil, err
	}
	if size < 2*disk.BlockBytes || size%disk.BlockBytes != 0 {
		return nil, fmt.Errorf("%w: the file has %d bytes", errContents, size)
	}
	b := disk.Alloc(int(ContentsBytes(size)))
	end := size - int64(len(b))
	if n, err := f.ReadAt(b, end); n < len(b) {
		return nil, err
	}
	return decodeContents(b, use, end)
}

// decodeContents decodes the contents that begin at byte end of a file.
func decodeContents(b []byte, use uint64, end int64) (*contents, error) {
	le := binary.LittleEndian
	if len(b) < contentsHeadBytes || string(b[:4]) != contentsMagic || le.Uint64(b[8:]) != use {
		return nil, fmt.Errorf("%w: read %x, expected the contents of use %d", errContents, b[:min(len(b), 16)], use)
	}
	size := contentsHeadBytes + int64(le.Uint32(b[16:]))*rowBytes
	if size > int64(len(b)) || crc32.Checksum(b[8:size], castagnoli) != le.Uint32(b[4:]) {
		return nil, fmt.Errorf("%w: it does not match its checksum", errContents)
	}
	c := &contents{rows: make([]Row, 0, size/rowBytes), end: end}
	last := int64(disk.BlockBytes)
	for b = b[contentsHeadBytes:size]; len(b) > 0; b = b[rowBytes:] {
		r := Row{
			Group: record.PartitionID{Topic: record.TopicID(b[:16]), Partition: int32(le.Uint32(b[16:]))},
			Index: record.Index(le.Uint64(b[20:])),
			From:  int64(le.Uint32(b[28:])) * disk.BlockBytes, To: int64(le.Uint32(b[32:])) * disk.BlockBytes,
			AfterCopied: le.Uint32(b[36:])&1 != 0,
		}
		// A hole for a row that overlaps another one would destroy that entry.
		if r.From < last || r.To <= r.From || r.To > end {
			return nil, fmt.Errorf("%w: an entry is at bytes %d to %d, expected %d to %d at most", errContents, r.From, r.To, last, end)
		}
		c.rows, last = append(c.rows, r), r.To
	}
	return c, nil
}
