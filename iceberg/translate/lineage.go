package translate

import (
	"errors"
	"slices"

	"github.com/apache/arrow-go/v18/parquet"
	pqschema "github.com/apache/arrow-go/v18/parquet/schema"
	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/internal/tablefile"
)

// From format version 3 on, each row has an id and the sequence number of its last change (Iceberg
// specification, "Row Lineage"). The rows of a new file inherit both from its manifest entry. A
// merged file has another entry, so it stores them in two columns after those of the table:
// _row_id and _last_updated_sequence_number.

const lineageColumns = 2

// Lineage is what the rows of a file inherit, unless the file stores a value.
type Lineage struct {
	// FirstRowID is the id of the row at position 0, and Sequence the file's data sequence number.
	FirstRowID, Sequence int64
}

// storesLineage reports whether a file ends with the columns of row lineage that a merge adds.
func storesLineage(file *pqschema.GroupNode) bool {
	first := file.NumFields() - lineageColumns
	for i, f := range []ice.NestedField{ice.RowID(), ice.LastUpdatedSequenceNumber()} {
		want, err := leafNode(f.Name, f.ID, f.Type, parquet.Repetitions.Optional)
		if first < 0 || err != nil || !want.Equals(file.Field(first+i)) {
			return false
		}
	}
	return true
}

// hasLineageName reports whether a column of the table has the name of a column of row lineage. A
// file cannot have both.
func hasLineageName(sc *ice.Schema) bool {
	return slices.ContainsFunc(sc.Fields(), func(f ice.NestedField) bool {
		return f.Name == ice.RowIDColumnName || f.Name == ice.LastUpdatedSequenceNumberColumnName
	})
}

// copyLineage adds the values of row group g to c, which is a column of row lineage and leaf i. The
// group's first row has the given position. inherited may be nil.
func copyLineage(r *tablefile.Parquet, g, i int, inherited *Lineage, position int64, c *columns.Column) error {
	n := int(r.Meta.RowGroup(g).NumRows())
	stored := &columns.Column{Store: columns.Longs, MaxDef: 1}
	if !storesLineage(r.Meta.Schema.Root()) {
		stored.Def = make([]int16, n)
	} else if err := copyChunk(r, g, i, stored, groupBytesMax, func() int { return n - len(stored.Def) }); err != nil {
		return err
	}
	if len(stored.Def) != n {
		return errors.New("it has fewer rows than its row group")
	}
	for row, level := range stored.Def {
		switch {
		case level == 1:
			c.Longs, stored.Longs = append(c.Longs, stored.Longs[0]), stored.Longs[1:]
		case inherited == nil:
			c.Def = append(c.Def, 0)
			continue
		case c.FieldID == ice.RowIDFieldID:
			c.Longs = append(c.Longs, inherited.FirstRowID+position+int64(row))
		default:
			c.Longs = append(c.Longs, inherited.Sequence)
		}
		c.Def = append(c.Def, 1)
	}
	return nil
}
