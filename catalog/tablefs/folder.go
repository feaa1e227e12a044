package tablefs

import (
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"

	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

// deleteBatch is how many objects are deleted with one request, the maximum of S3.
const deleteBatch = 1000

// tablesKnownMax limits the folders that a Folder asks the store about. A user can name files with
// hundreds of new folders each. Files that need further requests count as another table's.
const tablesKnownMax = 1000

// Folder is the only way to delete files of a table. The broker's credentials cover the whole
// bucket, and a user who may commit to a table can make it refer to any object. So a table owns
// only a file that is
//
//   - in its own folder, which is inside the warehouse,
//   - not an object of the catalog,
//   - not in the data/ or metadata/ of another table, whose folder is inside or around its own,
//   - and not in the folder of one of Others.
//
// Use a Folder for one deletion only. It is not safe for concurrent use.
type Folder struct {
	// Others are the folders of the catalog's other tables, as key prefixes that end in a slash. The
	// bucket alone does not show that two tables have the same folder.
	Others []string

	fs     FS
	prefix string          // ends in a slash; empty if the table owns nothing
	tables map[string]bool // what HasTable returned
}

// Folder returns the folder of the table at a location.
func (f FS) Folder(location string) *Folder {
	d := &Folder{fs: f, tables: map[string]bool{}}
	key, err := f.Key(strings.TrimSuffix(location, "/"))
	if err == nil && (f.Warehouse == "" || strings.HasPrefix(key, f.Warehouse+"/")) {
		d.prefix = key + "/"
	}
	return d
}

// catalogObject matches the keys of pointers, namespaces and purge objects
// (docs/formats/catalog.md).
var catalogObject = regexp.MustCompile(`\.(table|namespace)/\d{20}$|/\.purge/`)

// tailObject matches the keys of tail objects (docs/formats/bucket.md). One holds the batches of
// many users, and its last writer can make it end like a Parquet file.
var tailObject = regexp.MustCompile(`/tail/[^/]+/[0-9a-f]{16}$`)

// Owns reports whether the table may delete an object. For ordinary files it makes no request.
func (d *Folder) Owns(ctx context.Context, key string) (bool, error) {
	if d.prefix == "" || !strings.HasPrefix(key, d.prefix) || path.Clean(key) != key || catalogObject.MatchString(key) {
		return false, nil
	}
	if len(key) > tablefile.PathBytesMax { // no bucket has such a key, but a metadata file can name it
		return false, nil
	}
	if slices.ContainsFunc(d.Others, func(other string) bool { return len(other) >= len(d.prefix) && strings.HasPrefix(key, other) }) {
		return false, nil
	}
	// Each data/ or metadata/ in the key may be that of a table:
	//
	//	topics/orders-689b155a/data/mine-0c1f2e3d/data/1.parquet
	//	└──── another table ───┘
	//	└───────────── this table ───────────────┘
	for dir := path.Dir(key); strings.Contains(dir, "/"); dir = path.Dir(dir) {
		folder := path.Dir(dir) + "/"
		if name := path.Base(dir); name != "data" && name != "metadata" || folder == d.prefix {
			continue
		}
		taken, known := d.tables[folder]
		if !known {
			if len(d.tables) >= tablesKnownMax {
				return false, nil
			}
			var err error
			if taken, err = d.fs.HasTable(ctx, folder); err != nil {
				return false, err
			}
			d.tables[folder] = taken
		}
		if taken {
			return false, nil
		}
	}
	return true, nil
}

// Delete deletes the given objects that the table owns, and returns their number. The error may be
// objstore.ErrDeleteRefused.
func (d *Folder) Delete(ctx context.Context, keys ...string) (deleted int, _ error) {
	var own []string
	for _, key := range keys {
		if ok, err := d.Owns(ctx, key); err != nil {
			return 0, err
		} else if ok {
			own = append(own, key)
		}
	}
	for batch := range slices.Chunk(own, deleteBatch) {
		if err := d.fs.Store.Delete(ctx, batch...); err != nil {
			return deleted, fmt.Errorf("delete files below %s: %w", d.prefix, err)
		}
		deleted += len(batch)
	}
	return deleted, nil
}

// HasTable reports whether a folder, a key prefix that ends in a slash, has the metadata of a
// table. That table may have been dropped: it can be registered again.
func (f FS) HasTable(ctx context.Context, folder string) (bool, error) {
	page, err := f.Store.List(ctx, folder+"metadata/", "", 1000)
	if err != nil {
		return false, fmt.Errorf("list %smetadata/: %w", folder, err)
	}
	// Objects further down are not a table's metadata, but the tables of a namespace "metadata".
	files := slices.DeleteFunc(page.Objects, func(o objstore.Info) bool { return path.Dir(o.Key) != folder+"metadata" })
	// Engines write a table's first files before they create it, but never a whole page of them.
	return page.More && len(files) > 0 || slices.ContainsFunc(files, func(o objstore.Info) bool { return strings.HasSuffix(o.Key, ".metadata.json") }), nil
}
