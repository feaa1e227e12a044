package columns

import (
	"fmt"
	"math"
	"unicode/utf8"

	ice "github.com/apache/iceberg-go"
)

// PartitionBytesMax limits the text and bytes in all partition values of a row. The broker keeps
// these for each file, and manifests repeat them. It is fixed, so that all brokers, a replay and
// verify agree.
const PartitionBytesMax = 4 << 10

// ErrLongPartition describes a row over PartitionBytesMax.
var ErrLongPartition = fmt.Errorf("the partition values of a row have more than %d bytes: "+
	"partition the table by bucket or truncate of a long column", PartitionBytesMax)

// PartitionCopy is a partition field whose value is a column's text or bytes, or their start.
type PartitionCopy struct {
	source *Column
	width  int // in characters for a String, and else in bytes
}

// CopyOf returns the PartitionCopy for a transform of a column, or nil if its values have a small,
// fixed size.
func CopyOf(c *Column, transform ice.Transform) *PartitionCopy {
	if c.MaxRep > 0 || c.Kind != String && c.Kind != Binary && c.Kind != Fixed {
		return nil
	}
	switch by := transform.(type) {
	case ice.IdentityTransform:
		return &PartitionCopy{c, math.MaxInt}
	case ice.TruncateTransform:
		return &PartitionCopy{c, max(by.Width, 0)}
	}
	return nil
}

// Value returns the partition value for value i of the column. It is valid until Reset.
func (p *PartitionCopy) Value(i int) []byte {
	v := p.source.Value(i)
	if p.source.Kind != String || len(v) <= p.width {
		return v[:min(len(v), p.width)]
	}
	end := 0
	for range p.width {
		_, size := utf8.DecodeRune(v[end:])
		end += size
	}
	return v[:end]
}

// HasPartitionCopies reports whether LongPartition can be true.
func (b *Builder) HasPartitionCopies() bool { return len(b.copies) > 0 }

// LongPartition reports whether the one row that was added after Mark is over PartitionBytesMax.
func (b *Builder) LongPartition() bool {
	size := 0
	for _, p := range b.copies {
		if i := p.source.mark.values; i < p.source.Values() { // else it is null
			size += len(p.Value(i))
		}
	}
	return size > PartitionBytesMax
}
