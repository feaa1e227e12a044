package upsert

import (
	"context"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/scan"
)

// An engine that inserts rows has to invent their ids, so rows of different keys may share one. The
// read that builds the key index finds out whether a table has such rows. Only then does a round
// also compare the keys of the rows that it has found by their ids.

// idCheck looks for shared ids among the live rows of a table.
type idCheck struct {
	ends   map[int32]int64 // Snapshot.Ends
	seen   map[int32]*dv.RoaringPositionBitmap
	shared bool
}

func (c *idCheck) add(id RowID) {
	// An id outside the table's offsets is invented, and a later record may get the same one.
	if c.shared = c.shared || id.Offset < 0 || id.Offset >= c.ends[id.Partition]; c.shared {
		return
	}
	seen := c.seen[id.Partition]
	if seen == nil {
		seen = dv.NewRoaringPositionBitmap()
		c.seen[id.Partition] = seen
	}
	c.shared = seen.Contains(uint64(id.Offset))
	seen.Set(uint64(id.Offset))
}

// hashAt returns the hash of a row's key, or zero if it has none.
func (t *Table) hashAt(keys arrow.Array, row int) keyHash {
	if keys, ok := keys.(*array.Binary); ok && keys.IsValid(row) {
		return t.hash(t.keyOf(keys.Value(row)))
	}
	return keyHash{}
}

// withPlannedKeys returns those of some positions in a file whose keys get another row, or none.
func (t *Table) withPlannedKeys(ctx context.Context, from *scan.Table, part *scan.Part, p *Plan, found *dv.RoaringPositionBitmap,
) (*dv.RoaringPositionBitmap, error) {
	positions, position := dv.NewRoaringPositionBitmap(), uint64(0)
	err := from.ReadPart(ctx, part.Whole(), []string{columns.ColumnKey}, func(b arrow.RecordBatch) error {
		for row := range int(b.NumRows()) {
			if found.Contains(position) {
				if _, replaced := slices.BinarySearchFunc(p.replacedKeys, t.hashAt(b.Column(0), row), keyHash.compare); replaced {
					positions.Set(position)
				}
			}
			position++
		}
		return t.step(ctx, int(b.NumRows())*rowBytes)
	})
	return positions, err
}
