// Package results presents the result of a query in the console: a CSV file, and a chart over time.
// It keeps no state.
package results

import (
	"cmp"
	"encoding/csv"
	"io"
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

// CSV writes a result with a line of headings. NULL is an empty field.
func CSV(out io.Writer, r *sql.Result) error {
	w, fields := csv.NewWriter(out), make([]string, len(r.Columns))
	for i, c := range r.Columns {
		fields[i] = withoutFormula(c.Name)
	}
	if err := w.Write(fields); err != nil {
		return err
	}
	for _, row := range r.Rows {
		for i, cell := range row {
			if fields[i] = *cmp.Or(cell, new("")); !r.Columns[i].Number {
				fields[i] = withoutFormula(fields[i])
			}
		}
		if len(fields) == 1 && fields[0] == "" { // readers skip an empty line
			w.Flush()
			if _, err := io.WriteString(out, `""`); err != nil {
				return err
			}
		}
		if err := w.Write(fields); err != nil {
			return err
		}
	}
	w.Flush()
	return w.Error()
}

// withoutFormula keeps a spreadsheet from running a text, which any producer may have written.
func withoutFormula(text string) string {
	if strings.IndexAny(strings.TrimSpace(text), "=+-@") == 0 {
		return "'" + text
	}
	return text
}
