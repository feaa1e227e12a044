package s3

import (
	"crypto/md5"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"tidewater/internal/disk"
)

const (
	stagingDir = ".staging"
	// copyBufferBytes is the memory of one running PUT.
	copyBufferBytes = 128 << 10
)

// directory keeps objects as files.
type directory struct {
	path   string
	noSync bool

	// publish is held while a name below a bucket comes, goes or is judged by
	// a condition.
	publish sync.Mutex
	// stamped is the newest modification time given out, in nanoseconds; guarded by publish.
	// Times never repeat, so an ETag made of one is unique.
	stamped int64
}

func openDirectory(path string, noSync bool) (*directory, error) {
	staging := filepath.Join(path, stagingDir)
	if err := os.RemoveAll(staging); err != nil {
		return nil, fmt.Errorf("open development store: %w", err)
	}
	for _, dir := range []string{staging, filepath.Join(path, Bucket)} {
		if err := os.MkdirAll(dir, 0o755); err != nil {
			return nil, fmt.Errorf("open development store: %w", err)
		}
	}
	return &directory{path: path, noSync: noSync}, nil
}

// bucket returns the directory of a bucket that exists.
func (d *directory) bucket(name string) (string, error) {
	if name == "" || strings.HasPrefix(name, ".") || strings.ContainsAny(name, "/\x00") {
		return "", noSuchBucket()
	}
	dir := filepath.Join(d.path, name)
	if info, err := os.Stat(dir); err != nil || !info.IsDir() {
		return "", noSuchBucket()
	}
	return dir, nil
}

// object returns the file of a key in a bucket that exists.
func (d *directory) object(bucket, key string) (string, error) {
	dir, err := d.bucket(bucket)
	if err != nil {
		return "", err
	}
	name, err := fileName(key)
	if err != nil {
		return "", err
	}
	return filepath.Join(dir, filepath.FromSlash(name)), nil
}

// open opens an object for reading.
func (d *directory) open(bucket, key string) (*os.File, fs.FileInfo, error) {
	file, err := d.object(bucket, key)
	if err != nil {
		return nil, nil, err
	}
	f, err := os.Open(file)
	if errors.Is(err, fs.ErrNotExist) || isNotDirectory(err) {
		return nil, nil, noSuchKey()
	}
	if err != nil {
		return nil, nil, err
	}
	info, err := f.Stat()
	if err == nil && info.IsDir() {
		err = noSuchKey()
	}
	if err != nil {
		_ = f.Close()
		return nil, nil, err
	}
	return f, info, nil
}

// etagAttribute is the file's extended attribute that holds its ETag.
const etagAttribute = "user.tidewater.etag"

// etagOf returns the ETag of an open object.
func etagOf(f *os.File, info fs.FileInfo) string {
	return etag(info, func(b []byte) (int, error) { return unix.Fgetxattr(int(f.Fd()), etagAttribute, b) })
}

// etagAt returns the ETag of the object in a file.
func etagAt(file string, info fs.FileInfo) string {
	return etag(info, func(b []byte) (int, error) { return unix.Getxattr(file, etagAttribute, b) })
}

// etag is what stage kept. Objects of brokers and of older stores, and those on a file system
// without extended attributes, have one made of their modification time, which is unique within the
// store. The dash says to clients that it is not an MD5.
func etag(info fs.FileInfo, read func([]byte) (int, error)) string {
	kept := make([]byte, 64)
	if n, err := read(kept); err == nil && n > 0 {
		return `"` + string(kept[:n]) + `"`
	}
	return fmt.Sprintf("\"%016x-%d\"", info.ModTime().UnixNano(), info.Size())
}

// What stage makes an ETag of, unless it is given one.
const (
	byMD5  = "md5"  // of the body; AWS's SDKs compare it with what they sent
	byTime = "time" // of the write, which costs nothing
)

// stage writes a body to a file of its own, whole and synced, or leaves nothing.
func (d *directory) stage(r io.Reader, etag string) (_ *os.File, err error) {
	f, err := os.CreateTemp(filepath.Join(d.path, stagingDir), "body-")
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = f.Close()
			_ = os.Remove(f.Name())
		}
	}()
	sum := md5.New()
	to := io.Writer(f)
	if !d.noSync {
		to = &writeBehind{file: f}
	}
	if etag == byMD5 {
		to = io.MultiWriter(to, sum)
	}
	// The plain types keep io.CopyBuffer from going around the buffer.
	if _, err = io.CopyBuffer(struct{ io.Writer }{to}, struct{ io.Reader }{r}, make([]byte, copyBufferBytes)); err != nil {
		return nil, err
	}
	if etag == byMD5 {
		etag = hex.EncodeToString(sum.Sum(nil))
	}
	if etag != byTime {
		// Set before the sync, which makes both durable.
		err = unix.Fsetxattr(int(f.Fd()), etagAttribute, []byte(etag), 0)
		if err != nil && !errors.Is(err, unix.ENOTSUP) {
			return nil, fmt.Errorf("keep an object's ETag: %w", err)
		}
	}
	if d.noSync {
		return f, nil
	}
	return f, f.Sync()
}

// conditions are those of a write: exact ETags or "*", empty for none.
type conditions struct{ ifMatch, ifNoneMatch string }

func (c conditions) hold(etag string, exists bool) error {
	same := func(asked string) bool {
		return exists && (asked == "*" || strings.Trim(asked, `"`) == strings.Trim(etag, `"`))
	}
	if c.ifMatch != "" && !exists {
		return noSuchKey()
	}
	if c.ifMatch != "" && !same(c.ifMatch) || c.ifNoneMatch != "" && same(c.ifNoneMatch) {
		return preconditionFailed()
	}
	return nil
}

// putResult is what a writer gets back for the object that it stored.
type putResult struct {
	etag     string
	modified time.Time
}

// publishAs publishes a staged file under its key, if the conditions hold at that instant. It takes
// ownership of the staged file, which is either published or removed.
func (d *directory) publishAs(staged *os.File, file string, c conditions) (putResult, error) {
	defer staged.Close()
	info, err := d.rename(staged, file, c)
	if err != nil {
		_ = os.Remove(staged.Name())
		return putResult{}, err
	}
	done := putResult{etagOf(staged, info), info.ModTime().UTC()}
	if d.noSync {
		return done, nil
	}
	return done, syncDirectory(filepath.Dir(file))
}

func (d *directory) rename(staged *os.File, file string, c conditions) (fs.FileInfo, error) {
	d.publish.Lock()
	defer d.publish.Unlock()
	old, err := os.Stat(file)
	exists := err == nil && !old.IsDir()
	etag := ""
	if exists {
		etag = etagAt(file, old)
	}
	if err := c.hold(etag, exists); err != nil {
		return nil, err
	}
	if err == nil && old.IsDir() {
		return nil, invalid("ExistingObjectIsDirectory", "Other keys begin with this key and a slash.")
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
		if isNotDirectory(err) {
			return nil, invalid("ObjectParentIsFile", "A part of this key before a slash is an object.")
		}
		return nil, err
	}
	d.stamped = max(time.Now().UnixNano(), d.stamped+1)
	if err := os.Chtimes(staged.Name(), time.Time{}, time.Unix(0, d.stamped)); err != nil {
		return nil, err
	}
	if err := os.Rename(staged.Name(), file); err != nil {
		return nil, err
	}
	return staged.Stat()
}

func syncDirectory(dir string) error {
	err := disk.SyncDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil // a delete came right after
	}
	return err
}

// remove deletes an object and the directories it leaves empty; a missing one
// is no error.
func (d *directory) remove(bucket, key string) error {
	file, err := d.object(bucket, key)
	if err != nil {
		return err
	}
	d.publish.Lock()
	defer d.publish.Unlock()
	if info, err := os.Stat(file); err != nil || info.IsDir() {
		return nil // nothing there to delete
	}
	if err := os.Remove(file); err != nil {
		return fmt.Errorf("delete object: %w", err)
	}
	root := filepath.Join(d.path, bucket)
	for dir := filepath.Dir(file); dir != root; dir = filepath.Dir(dir) {
		if os.Remove(dir) != nil {
			break // not empty
		}
	}
	return nil
}
