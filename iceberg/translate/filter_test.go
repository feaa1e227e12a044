package translate

import (
	"crypto/rand"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	ice "github.com/apache/iceberg-go"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// copyEvenOffsets writes one file of tombstones, and filters it into files of fileBytes. Each row
// is a copy of one, and has nulls in the given columns.
func copyEvenOffsets(t *testing.T, names []string, one record.Record, groups, groupRows, fileBytes int) ([]ice.DataFile, error) {
	t.Helper()
	fields := jsonRequest(t, `{"properties": {"a": {"type": "integer"}}}`).Table.Schema.Fields()
	for i, name := range names {
		fields = append(fields, ice.NestedField{ID: 1000 + i, Name: name, Type: ice.PrimitiveTypes.Int32})
	}
	cfg := Config{FS: tablefs.FS{Store: objstore.NewMem(time.Now), Root: "s3://lake"}, Name: rand.Text, RowGroupBytes: 1}
	target := Target{Schema: ice.NewSchema(0, fields...), Spec: *ice.UnpartitionedSpec, Location: "s3://lake/t"}
	source, err := New(cfg).WriteRows(t.Context(), target, nil, func(rows *columns.Builder, next func() error) (err error) {
		for range groups {
			for range groupRows {
				rows.AppendTombstone(0, &one)
				one.Offset++
			}
			err = errors.Join(err, next())
		}
		return err
	})
	if err != nil || len(source) != 1 {
		t.Fatalf("%d sources: %v", len(source), err)
	}
	cfg.FileBytes = fileBytes
	request := MergeRequest{Schemas: []*ice.Schema{target.Schema}, Spec: target.Spec, Location: target.Location,
		Files: []MergeFile{{Path: source[0].FilePath(), Bytes: 1, Rows: source[0].Count()}}}
	return FilterFile(t.Context(), cfg, request, func(_ int32, offset int64) bool { return offset%2 == 0 })
}

// A file stays in memory until it is complete, and a copy can be far larger than its source.
func TestFilteredFilesHaveALimit(t *testing.T) {
	random, long := make([]byte, 32_000), strings.Repeat("a", 4000)
	rand.Read(random)
	for name, c := range map[string]struct {
		columns []string
		row     record.Record
	}{
		"values":     {row: record.Record{Key: random}},
		"statistics": {row: record.Record{Headers: []record.Header{{Key: long}}}},
		"names":      {columns: []string{long + long}},
	} {
		files, err := copyEvenOffsets(t, c.columns, c.row, 20, 1, 64_000)
		if err != nil || len(files) != 5 {
			t.Errorf("large %s: %d files, want 5: %v", name, len(files), err)
		}
		const offsetID = 2
		for i, f := range files {
			first, last := int(f.LowerBoundValues()[offsetID][0]), int(f.UpperBoundValues()[offsetID][0])
			if f.Count() != 2 || first != 4*i || last != 4*i+2 {
				t.Errorf("large %s: file %d has %d rows, from offset %d to %d", name, i, f.Count(), first, last)
			}
		}
	}
}

// A null takes nearly nothing in a file, and two bytes in a builder.
func TestFilterLeavesLargeGroupsOfNullsToTheLibrary(t *testing.T) {
	if testing.Short() {
		t.Skip("writes 70 million nulls")
	}
	var names []string
	for i := range 500 {
		names = append(names, fmt.Sprint("c", i))
	}
	if _, err := copyEvenOffsets(t, names, record.Record{}, 1, 140_000, 0); !errors.Is(err, ErrOtherLayout) {
		t.Errorf("got %v", err)
	}
}
