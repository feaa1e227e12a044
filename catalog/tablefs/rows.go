package tablefs

import (
	"context"
	"io"

	iceio "github.com/apache/iceberg-go/io"

	"tidewater/internal/tablefile"
)

// RowsIO returns the bucket for reading the rows of one data file, within the limits of rows. roles
// has its delete files by location. It opens no manifests.
func (f FS) RowsIO(ctx context.Context, rows *tablefile.Rows, roles map[string]tablefile.Role) iceio.IO {
	return rowsIO{bucketIO: bucketIO{ctx: ctx, fs: f}, rows: rows, roles: roles}
}

type rowsIO struct {
	bucketIO
	rows  *tablefile.Rows
	roles map[string]tablefile.Role
}

// Open implements iceio.IO.
func (r rowsIO) Open(name string) (iceio.File, error) {
	f, _, err := r.object(name, false)
	if err == nil {
		err = f.checkReads(name, r.rows, r.roles[name])
	}
	if err != nil {
		return nil, openError(name, err)
	}
	return f, nil
}

// checkReads makes all reads of a Parquet or Puffin file pass the checks of rows.
func (f *file) checkReads(name string, rows *tablefile.Rows, role tablefile.Role) error {
	checked, err := rows.Open(name, role, f.SectionReader)
	if err == nil {
		f.SectionReader, f.close = io.NewSectionReader(checked, 0, checked.Size()), checked.Close
	}
	return err
}
