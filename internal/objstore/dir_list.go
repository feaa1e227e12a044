package objstore

import (
	"context"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// List implements Store. It opens only the folders that can have keys of the page. A file system
// returns names in no order, so List reads all names of these folders, but keeps only about a page
// of them and reads the attributes only of the files that it returns.
func (d *Dir) List(ctx context.Context, prefix, after string, max int) (Page, error) {
	l := listing{prefix: prefix, after: after, max: pageSize(max)}
	dir := prefix[:strings.LastIndexByte(prefix, '/')+1]
	err := d.do(ctx, "list", prefix, func(root *os.Root) error {
		if dir != "" && !isKey(strings.TrimSuffix(dir, "/")) {
			return nil
		}
		l.root = root
		return classifyFile(l.walk(ctx, dir))
	})
	if err != nil {
		return Page{}, err
	}
	return l.page, nil
}

// listing is one call of Dir.List.
type listing struct {
	root          *os.Root
	prefix, after string
	max           int
	page          Page
}

// walk adds the objects below a folder to the page, until the page knows that there are more. dir
// is empty or ends in a slash.
func (l *listing) walk(ctx context.Context, dir string) error {
	// One pass is enough, unless folders are empty or files are deleted meanwhile.
	for last := ""; ; {
		paths, err := l.lowest(ctx, dir, last)
		if err != nil {
			return err
		}
		for _, last = range paths {
			if strings.HasSuffix(last, "/") {
				err = l.walk(ctx, last)
			} else {
				err = l.add(last)
			}
			if err != nil || l.page.More {
				return err
			}
		}
		if len(paths) <= l.max {
			return nil
		}
	}
}

func (l *listing) add(key string) error {
	stat, err := l.root.Lstat(key)
	switch {
	case absent(err):
	case err != nil:
		return err
	case len(l.page.Objects) == l.max:
		l.page.More = true
	default:
		l.page.Objects = append(l.page.Objects, infoOf(key, stat))
	}
	return nil
}

// lowest returns the lowest max+1 paths in a folder that are above last and can be or have keys of
// the page, sorted. The path of a folder ends in a slash, so that it sorts as its keys do.
func (l *listing) lowest(ctx context.Context, dir, last string) (paths []string, err error) {
	// A folder that is opened through the root reads the attributes of every entry.
	f, err := os.Open(filepath.Join(l.root.Name(), dir))
	if absent(err) {
		// The folder is empty, unless the whole directory has gone since the call began.
		_, err = os.Stat(l.root.Name())
		return nil, err
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	for ctx.Err() == nil {
		entries, err := f.ReadDir(pageKeysMax)
		if err == io.EOF || absent(err) { // absent: a file has this name, or the empty folder was removed
			return paths, nil
		}
		if err != nil {
			return nil, err
		}
		for _, e := range entries {
			if p, ok := l.wanted(dir, e); ok && p > last {
				paths = append(paths, p)
			}
		}
		slices.Sort(paths)
		paths = slices.Compact(paths)
		paths = paths[:min(len(paths), l.max+1)]
	}
	return nil, ctx.Err()
}

// wanted returns the path of an entry, and whether it can be or have a key of the page.
func (l *listing) wanted(dir string, e fs.DirEntry) (string, bool) {
	p := dir + e.Name()
	if !strings.HasPrefix(p, l.prefix) || !isKey(p) {
		return "", false
	}
	if e.IsDir() {
		p += "/"
		return p, p > l.after || strings.HasPrefix(l.after, p)
	}
	return p, p > l.after && e.Type().IsRegular()
}
