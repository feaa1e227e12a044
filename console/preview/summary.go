package preview

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/scan"
	"tidewater/iceberg/sql"
	"tidewater/internal/phrase"
)

// ListedMax limits the columns that a page lists.
const ListedMax = 500

// Column describes a column of a table or a view.
type Column struct {
	Name, Type, Note string
}

// Quoted returns the name as a query needs it, or "" if it is too long for a query.
func (c Column) Quoted() string {
	if len(c.Name) > sql.TextBytesMax {
		return ""
	}
	return sql.Quote(c.Name)
}

// TypeName returns a type without the ids of its fields, and cuts off a long one.
func TypeName(t ice.Type) string {
	const bytesMax = 200
	nested, ok := t.(ice.NestedType)
	if !ok {
		return t.String()
	}
	var inner string
	for _, f := range nested.Fields() {
		if t.Type() == "struct" {
			inner += phrase.Shorten(f.Name, bytesMax) + ": "
		}
		if inner += TypeName(f.Type) + ", "; len(inner) > bytesMax {
			break
		}
	}
	return phrase.Shorten(t.Type()+"<"+strings.TrimSuffix(inner, ", ")+">", bytesMax)
}

// CountRows reads the manifests and delete files of a table, within the limits of a query.
func CountRows(ctx context.Context, t *scan.Table, limits sql.Limits) (int64, error) {
	q, err := sql.Parse("SELECT count(*) FROM t")
	if err != nil {
		return 0, err
	}
	r, err := q.Run(ctx, t, nil, limits)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(*r.Rows[0][0], 10, 64)
}

// RowsCommand returns a command line that prints some rows of a table.
func RowsCommand(t *scan.Table) string {
	var names []string
	for _, name := range append(slices.Clone(t.Ident.Namespace), t.Ident.Name) {
		names = append(names, sql.Quote(name))
	}
	return "tidewater sql 'select * from " + strings.ReplaceAll(strings.Join(names, "."), "'", `'\''`) + " limit 10'"
}

// Total returns a number of the current snapshot's summary, 0 if there is none.
func Total(t *scan.Table, key string) int64 {
	s := t.Metadata.CurrentSnapshot()
	if s == nil || s.Summary == nil {
		return 0
	}
	n, _ := strconv.ParseInt(s.Summary.Properties[key], 10, 64)
	return n
}

// Columns returns the current columns, the user's first.
func Columns(t *scan.Table) []Column { return describe(t.Metadata.CurrentSchema(), nil) }

// History is Columns with the last change of each. It also returns the number of schemas.
func History(t *scan.Table) (_ []Column, versions int) {
	all := t.Metadata.Schemas() // a deep copy
	return describe(t.Metadata.CurrentSchema(), all), len(all)
}

func describe(current *ice.Schema, versions []*ice.Schema) (columns []Column) {
	fields := current.Fields()
	fields = fields[:min(len(fields), ListedMax)]
	notes := lastChanges(fields, versions)
	var common []Column
	for _, f := range fields {
		c := Column{Name: f.Name, Type: TypeName(f.Type), Note: notes[f.ID]}
		if strings.HasPrefix(f.Name, "kafka_") {
			c.Type, c.Note = f.Type.Type(), "from the record"
		}
		if IsCommon(f.Name) {
			common = append(common, c)
		} else {
			columns = append(columns, c)
		}
	}
	return append(columns, common...)
}

// lastChanges describes the last change of each field, by its id. It avoids FindFieldByID, which
// leaves an index of all nested fields in each version.
func lastChanges(fields []ice.NestedField, versions []*ice.Schema) map[int]string {
	notes, byID := map[int]string{}, map[int]*ice.NestedField{}
	for i := len(versions) - 2; i >= 0; i-- {
		clear(byID)
		earlier := versions[i].Fields()
		for j := range earlier {
			byID[earlier[j].ID] = &earlier[j]
		}
		for _, f := range fields {
			switch old := byID[f.ID]; {
			case notes[f.ID] != "":
			case old == nil:
				notes[f.ID] = fmt.Sprintf("added in version %d", i+2)
			case old.Name != f.Name:
				notes[f.ID] = fmt.Sprintf("was %s until version %d", phrase.Shorten(old.Name, 120), i+1)
			case !old.Type.Equals(f.Type):
				notes[f.ID] = fmt.Sprintf("was %s until version %d", phrase.Shorten(TypeName(old.Type), 60), i+1)
			}
		}
	}
	return notes
}
