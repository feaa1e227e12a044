package scan

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/apache/arrow-go/v18/arrow"
	ice "github.com/apache/iceberg-go"
)

// CountBy groups the rows that match filter by one column. It sorts the groups by descending count,
// then by value.
func (t *Table) CountBy(ctx context.Context, name string, filter ice.BooleanExpression) ([]Group, error) {
	groups := map[string]*Group{}
	err := t.Batches(ctx, filter, []string{name}, func(_ string, b arrow.RecordBatch) error {
		c := column(b, name)
		if c == nil {
			return fmt.Errorf("table %s has no column %s", t.Ident, name)
		}
		for i := range c.Len() {
			key := c.ValueStr(i)
			if c.IsNull(i) {
				key = "\x00null" // no text begins like this
			}
			g := groups[key]
			if g == nil {
				if len(groups) == GroupsMax {
					return fmt.Errorf("column %s has more than %d distinct values", name, GroupsMax)
				}
				g = &Group{Value: c.ValueStr(i), Null: c.IsNull(i)}
				if g.Null {
					g.Value = "null"
				}
				groups[strings.Clone(key)] = g
			}
			g.Count++
		}
		return nil
	})
	var out []Group
	for _, g := range groups {
		out = append(out, *g)
	}
	slices.SortFunc(out, func(a, b Group) int {
		return cmp.Or(cmp.Compare(b.Count, a.Count), cmp.Compare(a.Value, b.Value), cmp.Compare(rank(a), rank(b)))
	})
	return out, err
}

// rank sorts a null after the string "null".
func rank(g Group) int {
	if g.Null {
		return 1
	}
	return 0
}
