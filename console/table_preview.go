package console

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
	previewColumnsMax = 40
	previewCellBytes  = 120
	// previewFilesMax limits the list of files.
	previewFilesMax = 20_000
)

// previewLimits has more memory for pages than a query, because nobody chooses the columns.
var previewLimits = sql.Limits{Rows: 10, ReadBytes: queryLimits.ReadBytes, MemoryBytes: 96 << 20, DeletesBytes: queryLimits.DeletesBytes}

// preview has some rows of a table as text, with nil for null. If there are none, Why says why.
type preview struct {
	Columns []string
	Rows    [][]*string
	Why     string
}

func previewOf(ctx context.Context, t *scan.Table) *preview {
	if totalOfTable(t, "total-data-files") > previewFilesMax {
		return noPreview("The table has too many files.")
	}
	r, err := sql.Preview(ctx, t, previewFields(t), previewLimits)
	switch refused := (*sql.Error)(nil); {
	case errors.As(err, &refused):
		return noPreview(refused.Text)
	case err != nil:
		return noPreview(fmt.Sprintf("Reading the table failed: %v.", err))
	case r.Files == 0:
		return noPreview("The table has no rows.")
	case len(r.Rows) == 0:
		return noPreview("All rows of the newest files are deleted.")
	}
	p := &preview{Rows: r.Rows}
	for _, c := range r.Columns {
		p.Columns = append(p.Columns, c.Name)
	}
	for _, cell := range slices.Concat(p.Rows...) {
		if cell != nil {
			*cell = phrase.Shorten(*cell, previewCellBytes)
		}
	}
	return p
}

func noPreview(why string) *preview { return &preview{Why: "There is no preview. " + why} }

// previewFields returns the columns of the value, followed by those that every table has.
func previewFields(t *scan.Table) []ice.NestedField {
	var own, common []ice.NestedField
	for _, f := range t.Metadata.CurrentSchema().Fields() {
		if strings.HasPrefix(f.Name, "kafka_") && f.Name != "kafka_value" {
			common = append(common, f)
		} else {
			own = append(own, f)
		}
	}
	return slices.Concat(own[:min(len(own), previewColumnsMax)], common[:min(len(common), previewColumnsMax)])
}
