// Package preview reads the columns, the totals and a few rows of a table for the console.
// Its only state is the Memory of running reads.
package preview

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/scan"
	"tidewater/iceberg/sql"
	"tidewater/internal/phrase"
)

// A preview runs in the broker, so it reads little: the list of files, and some rows of one file.
const (
	columnsMax = 40
	cellBytes  = 120
	// filesMax limits the list of files.
	filesMax = 20_000
	rowsMax  = 10
	// memoryBytes is more than a query gets, because nobody chooses the columns.
	memoryBytes = 96 << 20
)

// Preview has some rows of a table as text, with nil for null. If there are none, Why says why.
type Preview struct {
	Columns []string
	Rows    [][]*string
	Why     string
}

// Of returns the preview of a table with so many data files. It reads no more than a query may.
func Of(ctx context.Context, t *scan.Table, files int64, query sql.Limits) *Preview {
	if files > filesMax {
		return noPreview("The table has too many files.")
	}
	limits := sql.Limits{Rows: rowsMax, ReadBytes: query.ReadBytes, MemoryBytes: memoryBytes, DeletesBytes: query.DeletesBytes}
	r, err := sql.Preview(ctx, t, previewFields(t), limits)
	switch refused := (*sql.Error)(nil); {
	case errors.As(err, &refused):
		return noPreview(refused.Text)
	case err != nil:
		return Failed(err)
	case r.Files == 0:
		return noPreview("The table has no rows.")
	case len(r.Rows) == 0:
		return noPreview("All rows of the newest files are deleted.")
	}
	p := &Preview{Rows: r.Rows}
	for _, c := range r.Columns {
		p.Columns = append(p.Columns, c.Name)
	}
	for _, cell := range slices.Concat(p.Rows...) {
		if cell != nil {
			*cell = phrase.Shorten(*cell, cellBytes)
		}
	}
	return p
}

// Failed returns the preview of a table that could not be read.
func Failed(err error) *Preview { return noPreview(fmt.Sprintf("Reading the table failed: %v.", err)) }

func noPreview(why string) *Preview { return &Preview{Why: "There is no preview. " + why} }

// IsCommon reports whether the broker adds a column to tables. Pages show the user's columns first.
func IsCommon(column string) bool {
	return strings.HasPrefix(column, "kafka_") && column != "kafka_value"
}

// previewFields returns the columns of the value, followed by those that every table has.
func previewFields(t *scan.Table) []ice.NestedField {
	var own, common []ice.NestedField
	for _, f := range t.Metadata.CurrentSchema().Fields() {
		if IsCommon(f.Name) {
			common = append(common, f)
		} else {
			own = append(own, f)
		}
	}
	return slices.Concat(own[:min(len(own), columnsMax)], common[:min(len(common), columnsMax)])
}
