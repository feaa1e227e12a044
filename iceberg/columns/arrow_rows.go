package columns

import (
	"github.com/apache/arrow-go/v18/arrow"
)

// AppendArrow adds the rows of a batch, which has the builder's columns in their order. replace may
// return another value for a cell, as an array of one element; it returns nil to keep the cell.
// After an error the builder must not be used.
func (b *Builder) AppendArrow(batch arrow.RecordBatch, replace func(row, column int) arrow.Array) error {
	var plain Retyping // of no column
	root := b.tree.root
	columns := plain.bindFields(root.fields, root.columns, batch.Column)
	for row := range int(batch.NumRows()) {
		for i, c := range columns {
			at := row
			if other := replace(row, i); other != nil {
				c, at = plain.bind(root.fields[i], root.columns[i].Type, other), 0
			}
			if err := c.add(&b.json.walk, at, 0); err != nil {
				return err
			}
		}
	}
	return b.Filled(int(batch.NumRows()))
}
