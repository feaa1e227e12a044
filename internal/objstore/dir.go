package objstore

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
)

// Dir is a Store in a directory, usually on NFS. An object is the file whose path is its key, so
// query engines read tables directly. Any number of processes may share the directory.
//
// A write has these steps, and a crash before the third leaves only a temporary file:
//
//  1. Write a file in tempDir and sync it.
//  2. Create the folders of the key.
//  3. Give the file its name: by rename for Put, and otherwise by a hard link, which fails if the
//     name exists. An NFS server decides that atomically for all its clients.
//  4. Sync all folders from the file's up to the directory.
//
// The directory itself is never created, and is opened again for each call. If a file system is not
// mounted, calls therefore fail, and do not use the disk below the mount point.
//
// Unlike S3, a Dir cannot hold both the keys a and a/b, and a call that waits for the file system
// does not end with its context.
type Dir struct {
	path  string
	sync  func(*os.File) error // tests watch it and make it fail
	swept atomic.Int64         // when tempDir was last swept, in Unix seconds of the store's clock
}

const (
	// tempDir has the files that are being written. No key is in it.
	tempDir = ".tmp"
	// tempAgeMax is the age at which a temporary file counts as left by a crash.
	tempAgeMax = 24 * time.Hour
	// nameTries bounds how often a write creates folders that deletes remove at the same time.
	nameTries = 16
	// Others have no access. The umask decides whether the group may write.
	dirMode, fileMode = 0o770, 0o660
)

var _ Store = (*Dir)(nil)

// OpenDir returns the store in a directory. It does not access the directory.
func OpenDir(dir string) *Dir { return &Dir{path: dir, sync: (*os.File).Sync} }

// do runs a call on the directory. Through root no key leaves it, not even by a symbolic link.
func (d *Dir) do(ctx context.Context, verb, key string, call func(root *os.Root) error) error {
	if err := ctx.Err(); err != nil {
		return unavailable(verb, key, err)
	}
	root, err := os.OpenRoot(d.path)
	if absent(err) {
		// Like a bucket that does not exist. It must never read as a store without objects.
		return fmt.Errorf("%w: directory %s does not exist; mount its file system, or create it for a new cluster", ErrDenied, d.path)
	}
	if err = classifyFile(err); err == nil {
		defer root.Close()
		err = call(root)
	}
	if err != nil {
		return fmt.Errorf("%s object %s in directory %s: %w", verb, key, d.path, err)
	}
	return nil
}

// isKey reports whether a key can be the path of a file. NFS clients rename a deleted file that is
// still open to .nfsXXXX.
func isKey(key string) bool {
	first, _, _ := strings.Cut(key, "/")
	return fs.ValidPath(key) && key != "." && first != tempDir && !strings.HasPrefix(path.Base(key), ".nfs") && !strings.Contains(key, "\x00")
}

// absent reports whether an error means that no file has the path.
func absent(err error) bool {
	return errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) || errors.Is(err, syscall.ENAMETOOLONG)
}

// classifyFile turns an error of the file system into one of ours. It never returns ErrNotFound.
func classifyFile(err error) error {
	switch {
	case err == nil:
		return nil
	case errors.Is(err, fs.ErrPermission), errors.Is(err, syscall.EROFS):
		return fmt.Errorf("%w: %w", ErrDenied, err)
	case errors.Is(err, syscall.ENAMETOOLONG):
		return fmt.Errorf("%w; in a directory, a key may have 255 bytes between two slashes at most", err)
	}
	return fmt.Errorf("%w: %w", ErrUnavailable, err)
}

// Put implements Store.
func (d *Dir) Put(ctx context.Context, key string, body []byte) error {
	return d.put(ctx, key, bytes.NewReader(body), true)
}

// PutIfAbsent implements Store.
func (d *Dir) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	return d.put(ctx, key, bytes.NewReader(body), false)
}

// PutStreamIfAbsent implements Store.
func (d *Dir) PutStreamIfAbsent(ctx context.Context, key string, body Stream) error {
	r, err := body.open(ctx)
	if err != nil {
		return fmt.Errorf("put object %s: %w", key, err)
	}
	err = d.put(ctx, key, r, false)
	if _, failed := r.finish(); failed != nil {
		return fmt.Errorf("put object %s: %w", key, failed) // no outage of the store
	}
	return err
}

func (d *Dir) put(ctx context.Context, key string, body io.Reader, replace bool) error {
	return d.do(ctx, "put", key, func(root *os.Root) error {
		if !isKey(key) {
			return errors.New("the key is not a valid path")
		}
		f, temp, err := createTemp(root)
		if err != nil {
			return classifyFile(err)
		}
		defer root.Remove(temp) // if this fails, sweep removes it
		if _, err = io.Copy(f, body); err == nil {
			err = d.sync(f)
		}
		if err := errors.Join(err, f.Close(), ctx.Err()); err != nil {
			return classifyFile(err)
		}
		created, err := giveName(root, temp, key, replace)
		if err != nil {
			return classifyFile(err)
		}
		// Also sync an object that existed, and folders that existed. Their writer may have crashed before
		// its sync, and the caller may find its own bytes there and rely on them.
		for dir := key; dir != "."; {
			dir = path.Dir(dir)
			if err := d.syncDir(root, dir); err != nil {
				return classifyFile(err)
			}
		}
		if !created {
			return ErrExists
		}
		return nil
	})
}

// createTemp creates an empty file in tempDir.
func createTemp(root *os.Root) (f *os.File, name string, err error) {
	name = tempDir + "/" + rand.Text()
	if err = root.MkdirAll(tempDir, dirMode); err == nil {
		f, err = root.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, fileMode)
	}
	return f, name, err
}

// giveName makes a temporary file the object of a key. created is false if the key has one already.
func giveName(root *os.Root, temp, key string, replace bool) (created bool, err error) {
	name := root.Link
	if replace {
		name = root.Rename
	}
	for range nameTries {
		// Delete removes folders that are empty, also one that was created a moment ago.
		if err = name(temp, key); !errors.Is(err, fs.ErrNotExist) {
			break
		}
		if err := root.MkdirAll(path.Dir(key), dirMode); err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, fs.ErrExist) {
			return false, err
		}
	}
	if replace || !errors.Is(err, fs.ErrExist) {
		return err == nil, err
	}
	// An NFS client repeats a request whose reply was lost, and the repetition finds the first link.
	own, err := root.Lstat(temp)
	if err != nil {
		return false, err
	}
	there, err := root.Lstat(key)
	return err == nil && os.SameFile(own, there), err
}

func (d *Dir) syncDir(root *os.Root, dir string) error {
	f, err := root.Open(dir)
	if err != nil {
		return err
	}
	return errors.Join(d.sync(f), f.Close())
}

// openObject opens the file of a key. Opening makes an NFS client ask the server for its
// attributes, where a stat may use cached ones.
func openObject(root *os.Root, key string) (*os.File, Info, error) {
	if !isKey(key) {
		return nil, Info{}, ErrNotFound
	}
	f, err := root.Open(key)
	if absent(err) {
		return nil, Info{}, ErrNotFound
	}
	if err != nil {
		return nil, Info{}, classifyFile(err)
	}
	stat, err := f.Stat()
	if err == nil && stat.Mode().IsRegular() {
		return f, infoOf(key, stat), nil
	}
	_ = f.Close() // it was not written
	if err != nil {
		return nil, Info{}, classifyFile(err)
	}
	return nil, Info{}, ErrNotFound
}

// infoOf cuts the time to whole seconds, as all stores do.
func infoOf(key string, stat fs.FileInfo) Info {
	return Info{Key: key, Size: stat.Size(), LastModified: stat.ModTime().UTC().Truncate(time.Second)}
}

// Get implements Store.
func (d *Dir) Get(ctx context.Context, key string, offset, length int64) (body []byte, err error) {
	if offset < 0 {
		return nil, fmt.Errorf("get object %s: negative offset %d", key, offset)
	}
	err = d.do(ctx, "get", key, func(root *os.Root) error {
		f, info, err := openObject(root, key)
		if err != nil {
			return err
		}
		defer f.Close()
		if left := max(info.Size-offset, 0); length < 0 || length > left {
			length = left
		}
		body = bodyBuffer(ctx, key, offset, length)
		_, err = f.ReadAt(body, offset)
		return classifyFile(err)
	})
	if err != nil {
		return nil, err
	}
	return body, nil
}

// Head implements Store.
func (d *Dir) Head(ctx context.Context, key string) (info Info, err error) {
	err = d.do(ctx, "head", key, func(root *os.Root) (err error) {
		var f *os.File
		if f, info, err = openObject(root, key); err != nil {
			return err
		}
		return classifyFile(f.Close())
	})
	return info, err
}

// Delete implements Store. It also removes the folders that become empty.
func (d *Dir) Delete(ctx context.Context, keys ...string) error {
	for _, key := range keys {
		if err := d.do(ctx, "delete", key, func(root *os.Root) error { return d.remove(root, key) }); err != nil {
			return err
		}
	}
	return nil
}

func (d *Dir) remove(root *os.Root, key string) error {
	if !isKey(key) {
		return nil
	}
	err := root.Remove(key)
	switch {
	case absent(err), errors.Is(err, syscall.ENOTEMPTY):
		return nil
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("%w: %w", ErrDeleteRefused, err)
	case err != nil:
		return classifyFile(err)
	}
	// Fences rely on the order of deletes, so a crash must not undo this one and keep the next.
	dir := path.Dir(key)
	if err := d.syncDir(root, dir); err != nil && !absent(err) {
		return classifyFile(err)
	}
	// The slash keeps a file that has taken the folder's name.
	for dir != "." && root.Remove(dir+"/") == nil {
		dir = path.Dir(dir)
	}
	return nil
}

// Now implements Store: the time that the file system gives a new file, which on NFS is the
// server's. A process that may not write gets the time of its own machine. It cannot delete
// anything by that time.
func (d *Dir) Now(ctx context.Context) (now time.Time, err error) {
	err = d.do(ctx, "create", tempDir, func(root *os.Root) error {
		f, temp, err := createTemp(root)
		if err = classifyFile(err); errors.Is(err, ErrDenied) {
			now = time.Now().UTC().Truncate(time.Second)
			return nil
		} else if err != nil {
			return err
		}
		defer root.Remove(temp) // if this fails, sweep removes it
		stat, err := f.Stat()
		if err := errors.Join(err, f.Close()); err != nil {
			return classifyFile(err)
		}
		now = infoOf(temp, stat).LastModified
		d.sweep(root, now)
		return nil
	})
	return now, err
}

// sweep removes the temporary files that crashes left, once in tempAgeMax. A failure costs only
// space.
func (d *Dir) sweep(root *os.Root, now time.Time) {
	last := d.swept.Load()
	if now.Sub(time.Unix(last, 0)) < tempAgeMax || !d.swept.CompareAndSwap(last, now.Unix()) {
		return
	}
	entries, _ := fs.ReadDir(root.FS(), tempDir)
	for _, e := range entries {
		if stat, err := e.Info(); err == nil && now.Sub(stat.ModTime()) > tempAgeMax {
			_ = root.Remove(tempDir + "/" + e.Name())
		}
	}
}
