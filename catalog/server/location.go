package server

import (
	"context"
	"fmt"
	"net/http"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/internal/tablename"
)

// Where the tables of clients may be.
//
// The broker deletes files below the location of a table: all that the table names when it is
// dropped with purge, and orphans of topics' tables. So no table gets a folder that is another
// table's, or inside or around one. A client may only choose a new folder next to those that the
// catalog chooses itself. With the right AnyFile it may choose any. That is why each deletion
// checks again (tablefs.Folder).

// locationPolicy chooses and checks the folders of tables.
type locationPolicy struct{ cfg *Config }

// namespaceFolder is the key of a namespace's folder in the warehouse (see home).
func (p locationPolicy) namespaceFolder(n catalog.Namespace) string {
	folders := []string{p.cfg.Prefix}
	for i, level := range n {
		name := folderName(level)
		if i == 0 && name+"/" == catalogDir {
			name += "_" // the catalog's own objects are there
		}
		folders = append(folders, name)
	}
	return strings.Join(folders, "/")
}

func (p locationPolicy) files() tablefs.FS {
	return tablefs.FS{Store: p.cfg.Store, Root: p.cfg.Root, Warehouse: p.cfg.Prefix, Concurrent: p.cfg.Concurrent}
}

// requested returns the location that a client names, or "" if that is on the client's own disk.
// Engines that are set up for a local warehouse send such locations, and then use the one in the
// answer.
func (p locationPolicy) requested(location string) string {
	if _, err := p.cfg.key(location); err != nil && strings.HasPrefix(location, "file:") {
		return ""
	}
	return strings.TrimSuffix(location, "/")
}

// withoutLocalMoves removes the updates that move a table or view to the client's own disk.
func withoutLocalMoves[U interface{ Action() string }](p locationPolicy, updates []U) []U {
	return slices.DeleteFunc(slices.Clone(updates), func(u U) bool {
		if u.Action() != table.UpdateSetLocation {
			return false
		}
		// The library does not export the type of the update.
		location := reflect.ValueOf(u).Elem().FieldByName("Location").String()
		return location != "" && p.requested(location) == ""
	})
}

// mayPlace returns an error unless the client of a request may give a table this location.
func (s *Server) mayPlace(r *http.Request, ident catalog.Ident, location string) error {
	if may(r, AnyFile, Target{Namespace: ident.Namespace, Table: ident.Name}) == nil {
		return nil
	}
	free, err := s.locationPolicy.freeFolder(r.Context(), ident.Namespace, location)
	if err != nil || free && !namedForAnother(ident, location) {
		return err
	}
	return fmt.Errorf("%w: location %s is not a new folder in %s, apart from those of other tables: "+
		"leave the location out, or log in as a user that may alter the cluster",
		catalog.ErrDenied, location, s.cfg.uri(s.locationPolicy.namespaceFolder(ident.Namespace)))
}

// namedForAnother reports whether a location has the name of another table's folder. That table may
// be staged, and then nothing in the bucket shows that the folder is taken.
func namedForAnother(ident catalog.Ident, location string) bool {
	name := path.Base(location)
	return tableFolderName.MatchString(name) && name[:strings.LastIndexByte(name, '-')] != folderName(ident.Name)
}

// freeFolder reports whether a location is a folder directly in that of a namespace, with no table
// in it or around it. Files of a client may be there, since engines write a table's first files
// before they create it.
func (p locationPolicy) freeFolder(ctx context.Context, n catalog.Namespace, location string) (bool, error) {
	key, err := p.cfg.key(strings.TrimSuffix(location, "/"))
	if err != nil {
		return false, err
	}
	home, err := p.home(ctx, n)
	if err != nil || path.Dir(key) != home || path.Clean(key) != key || strings.ContainsAny(path.Base(key), "*?$") {
		return false, err
	}
	// The folder may be that of a nested namespace, whose tables are further down. An engine may have
	// written any number of files so far, so the list skips all but the first page of data/.
	for after := ""; ; {
		page, err := p.cfg.Store.List(ctx, key+"/", after, 1000)
		if err != nil {
			return false, storeError("list", key, err)
		}
		for _, o := range page.Objects {
			if after = o.Key; strings.HasSuffix(o.Key, ".metadata.json") {
				return false, nil
			}
		}
		if !page.More {
			return true, nil
		}
		if !strings.HasPrefix(after, key+"/data/") {
			return false, nil // no table begins with that many other files
		}
		after = key + "/data0" // '0' follows '/'
	}
}

// home returns the folder in which the tables of a namespace get their own. Namespaces and tables
// share one tree of folders, so the namespace topics.orders-689b155a would be inside the table
// topics.orders. Such a namespace gets a folder at the top, where no table can be. That also holds
// if there is no such table now: an engine may have access to the folder of one that is staged, or
// was purged.
func (p locationPolicy) home(ctx context.Context, n catalog.Namespace) (string, error) {
	if len(n) > tablename.LevelsMax { // each level can cost a request to the bucket
		return "", fmt.Errorf("%w: %w", catalog.ErrInvalid, tablename.CheckNamespace(n))
	}
	for depth := 2; depth <= len(n); depth++ {
		folder := p.namespaceFolder(n[:depth]) + "/"
		taken, err := p.files().HasTable(ctx, folder)
		if err != nil {
			return "", storeError("look into", folder, err)
		}
		if taken || tableFolderName.MatchString(path.Base(folder)) {
			return p.namespaceFolder(catalog.Namespace{n.String()}), nil
		}
	}
	return p.namespaceFolder(n), nil
}

// tableFolderName matches the names of the folders that the catalog chooses for tables, and those
// that Trino chooses. Both end in random digits.
var tableFolderName = regexp.MustCompile(`^[\w-]+-([0-9a-f]{8}|[0-9a-f]{32})$`)

// tableFolder returns the key of a location, if that is a folder with the name of a table's, in the
// folder of a namespace. So it neither has objects of the catalog nor of the log.
func (p locationPolicy) tableFolder(location string) (key string, ok bool) {
	key, err := p.cfg.key(strings.TrimSuffix(location, "/"))
	inside, ok := strings.CutPrefix(key, p.cfg.Prefix+"/")
	levels := strings.Split(inside, "/")
	odd := func(level string) bool {
		return level == "" || strings.ContainsFunc(level, func(c rune) bool { return c > unicode.MaxASCII || !plain(byte(c)) })
	}
	return key, err == nil && ok && len(levels) > 1 && levels[0]+"/" != catalogDir && !slices.ContainsFunc(levels, odd) &&
		tableFolderName.MatchString(path.Base(key))
}

// defaultLocation returns the location of a table for which none was chosen.
func (p locationPolicy) defaultLocation(ctx context.Context, i catalog.Ident, id string) (string, error) {
	home, err := p.home(ctx, i.Namespace)
	return p.cfg.uri(fmt.Sprintf("%s/%s-%.8s", home, folderName(i.Name), id)), err
}

// folderOf returns the folder of the table that a pointer names, with a slash at the end. It is
// empty if there is none in this bucket.
func (p locationPolicy) folderOf(r record) string {
	key, err := p.cfg.key(r.Metadata)
	if err != nil {
		return ""
	}
	folder := path.Dir(key)
	if path.Base(folder) == "metadata" {
		folder = path.Dir(folder)
	}
	return folder + "/"
}

// The values of record.MetadataIn.
const (
	inLocation = "location"  // the file is in metadata/ of the table's location
	elsewhere  = "elsewhere" // it is not, which only a registered file can be
)

// metadataIn returns record.MetadataIn for the metadata file at uri.
func (p locationPolicy) metadataIn(uri, location string) string {
	key, err := p.cfg.key(uri)
	own, ownErr := p.cfg.key(strings.TrimSuffix(location, "/") + "/metadata/" + path.Base(uri))
	if err == nil && ownErr == nil && key == own {
		return inLocation
	}
	return elsewhere
}

// checkUnmoved returns errBadMetadata if the file that r names has another location than it had.
// A writer of the table can overwrite that file, and the location decides which objects the broker
// reads, copies and deletes for the table.
func (p locationPolicy) checkUnmoved(r record, location string) error {
	if r.MetadataIn == inLocation && p.metadataIn(r.Metadata, location) != inLocation {
		return fmt.Errorf("%w %s was overwritten: it is not in the location that it names, %.200s", errBadMetadata, r.Metadata, location)
	}
	return nil
}
