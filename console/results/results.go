// Package results presents the result of a query in the console: a CSV file, and a chart over time.
// It keeps no state.
package results

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"slices"
	"strings"

	"tidewater/iceberg/sql"
)

// cutBytesMin is the least length of a value that the engine has cut off, with its "…".
const cutBytesMin = 256

// Partial reports whether a limit has cut off rows or values.
func Partial(r *sql.Result) bool {
	cut := func(cell *string) bool {
		return cell != nil && len(*cell) >= cutBytesMin && strings.HasSuffix(*cell, "…")
	}
	return r.More || slices.ContainsFunc(r.Rows, func(row []*string) bool { return slices.ContainsFunc(row, cut) })
}

// CSV returns a result with a line of headings. NULL is an empty field.
func CSV(r *sql.Result) []byte {
	var out bytes.Buffer
	w, fields := csv.NewWriter(&out), make([]string, len(r.Columns))
	for i, c := range r.Columns {
		fields[i] = withoutFormula(c.Name)
	}
	_ = w.Write(fields) // a buffer does not fail
	for _, row := range r.Rows {
		for i, cell := range row {
			if fields[i] = *cmp.Or(cell, new("")); !r.Columns[i].Number {
				fields[i] = withoutFormula(fields[i])
			}
		}
		if len(fields) == 1 && fields[0] == "" { // readers skip an empty line
			w.Flush()
			out.WriteString(`""`)
		}
		_ = w.Write(fields) // likewise
	}
	w.Flush()
	return out.Bytes()
}

// withoutFormula keeps a spreadsheet from running a text, which any producer may have written.
func withoutFormula(text string) string {
	if strings.IndexAny(strings.TrimSpace(text), "=+-@") == 0 {
		return "'" + text
	}
	return text
}
