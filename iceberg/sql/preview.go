package sql

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/scan"
)

// previewFilesMax is how many files a preview tries, if all rows of the newer ones are deleted.
const previewFilesMax = 8

// Preview returns up to limits.Rows rows of the committer's file with the newest record. It shows
// these fields of the current schema, except those that exceed the limits of a query. Its errors
// are those of Run.
func Preview(ctx context.Context, t *scan.Table, fields []ice.NestedField, limits Limits) (*Result, error) {
	s, _ := newSource(t, nil, limits.inBroker()) // the current snapshot cannot be missing
	p, room := newPlan(s.schema), fieldsMax
	p.limit = limits.Rows
	for _, f := range fields {
		if n := columns.CountFields(f.Type); n <= room && len(p.columns) < columnsMax {
			room -= n
			p.show(column{}.field(f))
		}
	}
	if len(p.columns) == 0 {
		return nil, refuse("The columns of the table have more than %d fields.", fieldsMax)
	}
	e := newExecution(s, p)
	return e.collect(ctx, func() error {
		files, err := s.newestFiles(ctx)
		for _, f := range files {
			if err == nil && len(e.top.rows) == 0 {
				err = e.readListed(ctx, f)
			}
		}
		return err
	})
}

type listedFile struct {
	manifest ice.ManifestFile
	position int               // among the live entries of manifest
	entry    ice.ManifestEntry // nil except for the newest file, because one can take 25 MiB
	newest   int64             // the highest timestamp of a record
}

// readListed adds the rows of a file. It reads the manifest again if f has no entry.
func (e *execution) readListed(ctx context.Context, f listedFile) error {
	if f.entry != nil {
		return e.readOwnFile(ctx, f.manifest, f.entry)
	}
	for entry, err := range f.manifest.Entries(e.source.fs.IOWithin(ctx, manifestDecodedMax), true) {
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return fmt.Errorf("read manifest %s: %w", f.manifest.FilePath(), err)
		}
		if f.position--; f.position < 0 {
			return e.readOwnFile(ctx, f.manifest, entry)
		}
	}
	return nil
}

// newestFiles returns the committer's files with the newest records, the newest first.
func (s *source) newestFiles(ctx context.Context) (files []listedFile, _ error) {
	if err := s.open(ctx); err != nil {
		return nil, err
	}
	f, _ := s.schema.FindFieldByName(columns.ColumnTimestamp) // without the column, there are no bounds for id 0
	timestamp := []column{{valueType: valueType{kind: columns.Long}, id: f.ID}}
	var last ice.ManifestFile
	position := 0
	err := s.each(ctx, 0, func(m ice.ManifestFile, e ice.ManifestEntry) (bool, error) {
		if position++; m != last {
			last, position = m, 0
		}
		if s.wrote(e.DataFile()) {
			files = append(files, listedFile{m, position, e, fileStatistics(e.DataFile(), timestamp)[0].extent().Last})
			slices.SortStableFunc(files, func(a, b listedFile) int { return cmp.Compare(b.newest, a.newest) })
			for i := range files[1:] {
				files[1+i].entry = nil
			}
			files = files[:min(len(files), previewFilesMax)]
		}
		return true, nil
	})
	if err == nil && len(files) == 0 && s.files > 0 {
		err = refuse("An engine has written all of the table's files, and the console reads only those of the broker.")
	}
	return files, err
}
