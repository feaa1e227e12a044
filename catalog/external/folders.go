package external

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"

	"tidewater/catalog"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

// Whoever may change a table in its catalog can give it any location, and the broker's own keys may
// reach that. So the first table in a folder leaves a marker there. A table with its marker keeps
// the folder, whatever other tables do later, and whichever broker writes them:
//
//	lake/orders/metadata/tidewater-table   "UUID topics.orders"
//	lake/orders        refused for any other table
//	lake/orders/data   refused, because a folder above it has a marker

const (
	// anyBucket is the root below which a key is "bucket/path".
	anyBucket = "s3:/"
	// marker is below a table's folder.
	marker = "metadata/tidewater-table"
	// depthMax bounds the folders above a table, each of which costs a request.
	depthMax = 32
	// filesSampled is how many names in a metadata folder show whether it is that of a table.
	filesSampled = 100
	// filesRead and fileBytesMax bound the metadata files of each listing that show whose a folder is.
	filesRead, fileBytesMax = 3, 8 << 20
)

// folderOf returns the key of a location, with a slash at the end. ok is false unless the location
// is a plain path in a bucket of S3.
func folderOf(location string) (folder string, ok bool) {
	key, ok := objstore.KeyOf(anyBucket, strings.TrimSuffix(location, "/"))
	return key + "/", ok && path.Clean(key) == key && !path.IsAbs(key)
}

func (s *Session) refuse(t *catalog.Table, why string) error {
	return fmt.Errorf("%w: the broker refuses the location %.300q of table %s in catalog %s: %s. "+
		"Give the table another location there, and check where that catalog puts new tables", ErrLocation, t.Metadata.Location(), t.Ident, s.cfg.Catalog, why)
}

// checkFolder returns the folder of one of the topic's tables, unless its name alone forbids it.
func (s *Session) checkFolder(t *catalog.Table) (string, error) {
	folder, ok := folderOf(t.Metadata.Location())
	if !ok || strings.Count(folder, "/") > depthMax {
		return "", s.refuse(t, fmt.Sprintf("only s3://BUCKET/PATH with up to %d levels is supported", depthMax))
	}
	if ours, ok := folderOf(s.cfg.Reserved); ok && (strings.HasPrefix(folder, ours) || strings.HasPrefix(ours, folder)) {
		return "", s.refuse(t, "the cluster keeps its log and its own tables in "+s.cfg.Reserved)
	}
	return folder, nil
}

// claim returns nil if a folder is the table's. A session that may write leaves the marker.
func (s *Session) claim(ctx context.Context, t *catalog.Table, in *tableStore) error {
	folder, id := strings.TrimPrefix(in.folder, in.bucket+"/"), t.Metadata.TableUUID().String()
	// Look at the table's own folder first, and then at those above it.
	for dir := folder; ; dir = strings.TrimPrefix(path.Dir(strings.TrimSuffix(dir, "/"))+"/", "./") {
		text, err := in.store.Get(ctx, dir+marker, 0, 1000)
		// Vended credentials reach no folder above. The catalog has allowed the location then.
		if err != nil && !errors.Is(err, objstore.ErrNotFound) && !errors.Is(err, objstore.ErrDenied) {
			return fmt.Errorf("read the marker of table %s: %w", t.Ident, err)
		}
		if err == nil {
			// The table may have been renamed, or may have got the folder of a dropped one with its name.
			hasID, name, _ := strings.Cut(string(text), " ")
			if dir == folder && (hasID == id || name == t.Ident.String()) {
				return nil
			}
			return s.refuse(t, fmt.Sprintf("it is in the folder of table %q, says s3://%s/%s", name, in.bucket, dir+marker))
		}
		if dir != folder && !in.vended {
			if file, err := tableFileIn(ctx, in.store, dir); err != nil {
				return fmt.Errorf("look for a table above table %s: %w", t.Ident, err)
			} else if file != "" {
				return s.refuse(t, fmt.Sprintf("it is in the folder of another table, which has the file s3://%s/%s", in.bucket, file))
			}
		}
		if dir == "" {
			break
		}
	}
	// Some stores that vend credentials, such as S3 Tables, have no listings.
	if file, err := s.foreignFileIn(ctx, in.store, folder, t); file != "" {
		return s.refuse(t, fmt.Sprintf("it is the folder of another table, which has the file s3://%s/%s", in.bucket, file))
	} else if err != nil && !in.vended && !errors.Is(err, objstore.ErrDenied) {
		return fmt.Errorf("look for another table in the folder of table %s: %w", t.Ident, err)
	}
	if s.cfg.MayWrite == nil {
		return nil
	}
	// If another table was faster, the next load reads its marker.
	if err := in.store.PutIfAbsent(ctx, folder+marker, []byte(id+" "+t.Ident.String())); err != nil {
		if errors.Is(err, objstore.ErrDenied) && !in.vended {
			err = fmt.Errorf("%w (let the catalog vend credentials that may write there, or put access-key and secret-key into its keys-file)", err)
		}
		return fmt.Errorf("write into the folder of table %s in catalog %s: %w", t.Ident, s.cfg.Catalog, err)
	}
	return nil
}

// tableFileIn returns a metadata file or manifest of the table whose folder is dir, or "" if
// there is no such table. A table that another program has made has no marker.
func tableFileIn(ctx context.Context, store objstore.Store, dir string) (string, error) {
	page, err := store.List(ctx, dir+"metadata/", "", filesSampled)
	if errors.Is(err, objstore.ErrDenied) {
		return "", nil // commits need no right to list
	}
	for _, o := range page.Objects {
		if folder, name := path.Split(o.Key); folder == dir+"metadata/" && (strings.Contains(name, ".metadata.json") || path.Ext(name) == ".avro") {
			return o.Key, nil
		}
	}
	return "", err
}

// foreignFileIn returns a metadata file of another table in the folder of t, or "" if it finds
// none. A creation that has failed may have left a file of the topic with another UUID.
func (s *Session) foreignFileIn(ctx context.Context, store objstore.Store, folder string, t *catalog.Table) (string, error) {
	// Most catalogs begin the names with digits. Names like v1.metadata.json follow all manifests.
	for _, prefix := range []string{"metadata/", "metadata/v"} {
		page, err := store.List(ctx, folder+prefix, "", filesSampled)
		if err != nil {
			return "", err
		}
		files := slices.DeleteFunc(page.Objects, func(o objstore.Info) bool {
			dir, name := path.Split(o.Key)
			return dir != folder+"metadata/" || !strings.HasSuffix(name, ".metadata.json") || name == path.Base(t.MetadataLocation) || o.Size > fileBytesMax
		})
		for _, o := range files[:min(len(files), filesRead)] {
			text, err := store.Get(ctx, o.Key, 0, fileBytesMax)
			if err != nil && !errors.Is(err, objstore.ErrNotFound) {
				return "", err
			}
			if m, err := tablefile.Metadata(text); err == nil && m.TableUUID() != t.Metadata.TableUUID() && !s.cfg.Owns(m) {
				return o.Key, nil
			}
		}
	}
	return "", nil
}

// covers reports whether a key is one of the table's files. With the broker's own keys, only the
// two usual folders count: the table's location may be around those of other tables.
func (t *tableStore) covers(key string) bool {
	rest, ok := strings.CutPrefix(key, t.folder)
	return ok && (t.vended || strings.HasPrefix(rest, "data/") || strings.HasPrefix(rest, "metadata/"))
}
