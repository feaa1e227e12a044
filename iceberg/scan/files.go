package scan

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/apache/arrow-go/v18/parquet/file"
	ice "github.com/apache/iceberg-go"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/internal/manifestfile"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

// File is a data file as the manifests list it.
type File struct {
	ice.DataFile
	Spec ice.PartitionSpec
	// Ranges are the partition value bounds of the file's manifest, in the order of the spec's fields.
	Ranges []ice.FieldSummary
}

// Files returns the data files of the current snapshot, and whether it has delete files.
func (t *Table) Files(ctx context.Context) (files []File, deletes bool, err error) {
	s := t.Metadata.CurrentSnapshot()
	if s == nil {
		return nil, false, nil
	}
	ahead := t.fs.ReadAhead()
	io := ahead.IO(ctx) // one limit for all entries that are kept
	manifests, err := tablefs.ReadList(io, s)
	if err != nil {
		return nil, false, fmt.Errorf("read manifest list %s: %w", s.ManifestList, err)
	}
	ahead.ExpectManifests(manifests, nil)
	for _, m := range manifests {
		spec := t.Metadata.PartitionSpecByID(int(m.PartitionSpecID()))
		if spec == nil {
			return nil, false, fmt.Errorf("manifest %s has partition spec %d, which the table does not", m.FilePath(), m.PartitionSpecID())
		}
		for e, err := range manifestfile.Entries(io, t.Metadata, m) {
			if err != nil {
				return nil, false, fmt.Errorf("read manifest %s: %w", m.FilePath(), err)
			}
			if m.ManifestContent() != ice.ManifestContentData {
				deletes = true
				continue
			}
			files = append(files, File{DataFile: e.DataFile(), Spec: *spec, Ranges: m.Partitions()})
		}
	}
	return files, deletes, nil
}

// Parquet calls fn with a data file of any writer. The limits of internal/tablefile hold if fn
// keeps the values of one page at a time.
func (t *Table) Parquet(ctx context.Context, f *File, fn func(*file.Reader) error) (err error) {
	rows := tablefile.NewRows(ctx, tablefile.Plan{BatchRows: 1})
	defer func() { err = cmp.Or(rows.Close(), err) }()
	body, err := t.fs.RowsIO(ctx, rows, nil).Open(f.FilePath())
	if err != nil {
		return err
	}
	r, err := file.NewParquetReader(body)
	if err != nil {
		return fmt.Errorf("open data file %s: %w", f.FilePath(), err)
	}
	defer r.Close()
	return fn(r)
}

// Size returns the size of a file in the bucket, and false if the file does not exist.
func (t *Table) Size(ctx context.Context, f *File) (int64, bool, error) {
	key, err := t.fs.Key(f.FilePath())
	if err != nil {
		return 0, false, err
	}
	info, err := t.fs.Store.Head(ctx, key)
	if errors.Is(err, objstore.ErrNotFound) {
		return 0, false, nil
	}
	return info.Size, err == nil, err
}
