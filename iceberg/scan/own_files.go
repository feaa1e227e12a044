package scan

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"tidewater/catalog/tablefs"
)

var errForeign = errors.New("outside the folder")

// OwnKey returns the key of a table's file, or an error unless the table owns it. A writer can name
// any file, and the broker's key opens the whole bucket. A copy would let that writer read it.
func (t *Table) OwnKey(ctx context.Context, location string) (string, error) {
	fs := tablefs.FS{Store: t.fs.Store, Root: t.fs.Root} // the table may be another cluster's
	key, err := fs.Key(location)
	if err != nil {
		return "", err
	}
	owns, err := fs.Folder(t.Metadata.Location()).Owns(ctx, key)
	if err == nil && !owns {
		// The path may come from another table's manifest, and contain partition values.
		err = fmt.Errorf("a listed file is %w of table %s; find it with a query engine, and remove it from the table", errForeign, t.Ident)
	}
	return key, err
}

// CheckOwnFiles is OwnKey for a data file and its delete files.
func (t *Table) CheckOwnFiles(ctx context.Context, part *Part) error {
	for _, path := range slices.AppendSeq([]string{part.FilePath()}, part.DeletePaths()) {
		if _, err := t.OwnKey(ctx, path); err != nil {
			return err
		}
	}
	return nil
}
