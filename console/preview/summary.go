package preview

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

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

// Quoted returns the name as a query needs it.
func (c Column) Quoted() string { return sql.Quote(c.Name) }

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

// Columns returns the current columns, the user's first, each with its last change.
func Columns(t *scan.Table) (columns []Column) {
	versions, fields := t.Metadata.Schemas(), t.Metadata.CurrentSchema().Fields()
	var common []Column
	for _, f := range fields[:min(len(fields), ListedMax)] {
		c := Column{Name: f.Name, Type: phrase.Shorten(f.Type.String(), 200)}
		if strings.HasPrefix(f.Name, "kafka_") {
			c.Type, c.Note = f.Type.Type(), "from the record"
		}
		for i := len(versions) - 2; i >= 0 && c.Note == ""; i-- {
			switch old, ok := versions[i].FindFieldByID(f.ID); {
			case !ok:
				c.Note = fmt.Sprintf("added in version %d", i+2)
			case old.Name != f.Name:
				c.Note = fmt.Sprintf("was %s until version %d", old.Name, i+1)
			case !old.Type.Equals(f.Type):
				c.Note = fmt.Sprintf("was %s until version %d", phrase.Shorten(old.Type.String(), 60), i+1)
			}
		}
		if IsCommon(f.Name) {
			common = append(common, c)
		} else {
			columns = append(columns, c)
		}
	}
	return append(columns, common...)
}
