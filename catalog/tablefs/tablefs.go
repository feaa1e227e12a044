// Package tablefs presents the bucket to iceberg-go as files that are named by location
// ("s3://bucket/path") and read by range. The packages under iceberg use it to access objstore.
// Folder deletes files. Batch writes several files at a time, and ReadAhead reads several.
//
// The package has no background loops or shared state. The caller that opens a file owns it.
package tablefs

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	iceio "github.com/apache/iceberg-go/io"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/limit/turns"
	"tidewater/internal/objstore"
	"tidewater/internal/tablefile"
)

// wholeBytesMax bounds the objects that Open reads at once: metadata and small
// data files. A larger one is read by range.
const wholeBytesMax = 4 << 20

// firstReadBytes is how much of an object is read before its size is known. It is enough for the
// manifests and data files of small commits.
const firstReadBytes = 64 << 10

// RequestsMax is how many requests one operation on a table or on the catalog makes at a time.
const RequestsMax = 32

// FS is a bucket and the location prefix of its keys.
type FS struct {
	Store objstore.Store
	// Root is the bucket's location without a slash at the end, such as
	// "s3://bucket" or "file:///path".
	Root string
	// Warehouse is the folder of all tables, as a key without a slash at the end. Nothing outside it
	// is deleted. Empty is the whole bucket.
	Warehouse string
	// Concurrent makes the requests that do not depend on each other. Nil makes one at a time.
	Concurrent parallel.Func
}

// Key converts a location to an object key. A location in another bucket is an error, because
// tables are read and written only in the cluster's bucket.
func (f FS) Key(location string) (string, error) {
	rest, ok := objstore.KeyOf(f.Root, location)
	if !ok {
		return "", fmt.Errorf("location %q is outside the bucket %s", location, f.Root)
	}
	return rest, nil
}

// Inside reports whether a location is below a folder, with any spelling of the bucket.
func (f FS) Inside(folder, location string) bool {
	prefix, okFolder := objstore.KeyOf(f.Root, strings.TrimSuffix(folder, "/")+"/")
	key, ok := objstore.KeyOf(f.Root, location)
	return okFolder && ok && strings.HasPrefix(key, prefix)
}

// Location turns a key into a location.
func (f FS) Location(key string) string { return f.Root + "/" + key }

// Read returns the whole object at location. It has no limit, so it is only for tests.
func (f FS) Read(ctx context.Context, location string) ([]byte, error) {
	key, err := f.Key(location)
	if err != nil {
		return nil, err
	}
	if body, ok := BatchOf(ctx).find(f, key); ok {
		return bytes.Clone(body), nil
	}
	return f.Store.Get(ctx, key, 0, -1)
}

// Write creates the object at location, or leaves that to the Batch of ctx.
func (f FS) Write(ctx context.Context, location string, body []byte) error {
	key, err := f.Key(location)
	if err != nil {
		return err
	}
	if b := BatchOf(ctx); b.accepts(int64(len(body))) {
		return b.add(ctx, f, key, body)
	}
	return f.put(ctx, key, body)
}

// put creates an object. Names are unique, so an object that exists already with the same bytes is
// an earlier attempt of the same write.
func (f FS) put(ctx context.Context, key string, body []byte) error {
	err := f.Store.PutIfAbsent(ctx, key, body)
	if !errors.Is(err, objstore.ErrExists) {
		return err
	}
	have, errGet := f.Store.Get(ctx, key, 0, int64(len(body))+1) // a user may have replaced it with a huge one
	if errGet != nil {
		return errGet
	}
	if !bytes.Equal(have, body) {
		return err
	}
	return nil
}

// WriteStream is Write for a body that is not in one piece of memory.
func (f FS) WriteStream(ctx context.Context, location string, body objstore.Stream) error {
	key, err := f.Key(location)
	if err != nil {
		return err
	}
	if b := BatchOf(ctx); b.accepts(body.Size) {
		whole, err := body.ReadAll(ctx)
		if err != nil {
			return err
		}
		return b.add(ctx, f, key, whole)
	}
	err = f.Store.PutStreamIfAbsent(ctx, key, body)
	if !errors.Is(err, objstore.ErrExists) {
		return err
	}
	same, errGet := body.Matches(ctx, func(offset, length int64) ([]byte, error) { return f.Store.Get(ctx, key, offset, length) })
	if errGet != nil || same {
		return errGet
	}
	return err
}

// IO returns the bucket for iceberg-go, for the time of ctx. The library gets manifests and
// manifest lists only after tablefile has checked them. All that are opened with one IO share
// tablefile.DecodedMax. So a caller that keeps the entries of many manifests uses one IO for them
// all, and a caller that keeps none uses one for each. Any other file must be Parquet or Puffin,
// and has limits of its own; RowsIO also limits what the library keeps of several files.
//
// Large manifests count for the turns.Job of ctx, which must open one file at a time. Its pool
// lowers the limits, and the entries of its largest IO stay reserved until its step ends.
func (f FS) IO(ctx context.Context) iceio.IO { return f.IOWithin(ctx, tablefile.DecodedMax) }

// IOWithin is IO with another limit for the decoded manifests.
func (f FS) IOWithin(ctx context.Context, decodedBytesMax int64) iceio.IO {
	return bucketIO{ctx: ctx, fs: f, budget: tablefile.BudgetFor(turns.JobOf(ctx), decodedBytesMax)}
}

// Parquet opens a data file that a committer has written, to read it inside a broker.
func (f FS) Parquet(ctx context.Context, location string) (*tablefile.Parquet, error) {
	body, _, err := bucketIO{ctx: ctx, fs: f}.object(location, false)
	if err != nil {
		return nil, openError(location, err)
	}
	p, err := tablefile.OpenParquet(body, body.Size(), tablefile.FooterMemoryMax)
	if err != nil {
		return nil, fmt.Errorf("open data file %s: %w", location, err)
	}
	return p, nil
}

// storeError is an error of the store, as opposed to one in a file's contents.
type storeError struct{ error }

func (e storeError) Unwrap() error { return e.error }

// Passing reports whether a read through IO failed for a transient reason: the store, the broker's
// memory or the context. Other errors mean that the table's files are missing or malformed, or have
// names that the store rejects.
func Passing(err error) bool {
	trouble := errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, objstore.ErrDenied) || errors.Is(err, objstore.ErrReadLimit)
	return trouble && errors.As(err, &storeError{}) || errors.Is(err, turns.ErrOverloaded) ||
		errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded)
}

// bucketIO carries the context because iceberg-go's IO has none.
type bucketIO struct {
	ctx    context.Context
	fs     FS
	budget *tablefile.Budget
	memory *turns.Reservation // of the file that is being opened; nil outside a turns.Job
}

func (b bucketIO) Open(name string) (iceio.File, error) {
	open := b.open
	if turns.JobOf(b.ctx) != nil {
		open = b.openReserved
	}
	f, err := open(name)
	if err != nil {
		return nil, openError(name, err)
	}
	return f, nil
}

// openReserved is open with a reservation that lasts until the file is closed. For so long, the job
// also takes turns at the processors.
func (b bucketIO) openReserved(name string) (*file, error) {
	job := turns.JobOf(b.ctx)
	b.memory = new(turns.Reservation)
	release := func() {
		b.memory.Release()
		job.Idle()
	}
	f, err := b.open(name)
	if err != nil {
		release()
		return nil, err
	}
	return &file{SectionReader: f.SectionReader, info: f.info, turn: func() error { return job.Compute(b.ctx) }, close: func() error {
		defer release()
		return f.Close()
	}}, nil
}

// AwaitTurn precedes the decoding of each entry of a file that IO has opened. It is Job.Compute for
// the file's job, if there is one.
func AwaitTurn(opened io.ReaderAt) error {
	if f, ok := opened.(*file); ok && f.turn != nil {
		return f.turn()
	}
	return nil
}

func (b bucketIO) openManifest(body []byte) (*tablefile.Manifest, error) {
	if b.memory != nil {
		return b.budget.OpenReserved(b.ctx, body, b.memory)
	}
	return b.budget.Open(b.ctx, body)
}

func openError(name string, err error) error {
	if errors.Is(err, objstore.ErrNotFound) {
		err = fmt.Errorf("%w: %w", fs.ErrNotExist, err)
	}
	return &fs.PathError{Op: "open", Path: name, Err: err}
}

func (b bucketIO) open(name string) (*file, error) {
	f, body, err := b.object(name, path.Ext(name) == ".avro")
	if err != nil {
		return nil, err
	}
	// Users choose the names of files, so the contents decide what a file is.
	if tablefile.IsAvro(body) {
		m, err := b.openManifest(body)
		if err != nil {
			return nil, err
		}
		return &file{SectionReader: io.NewSectionReader(m, 0, m.Size()), info: f.info, close: m.Close}, nil
	}
	rows := tablefile.NewRows(b.ctx, tablefile.Plan{BatchRows: tablefile.BatchRowsMax})
	err = f.checkReads(name, rows, tablefile.Data)
	if f.close = rows.Close; err != nil {
		return nil, f.Close() // returns the same error
	}
	return f, nil
}

// object opens an object without checks. It also returns the bytes of a small one, and of any if
// whole is set. Other objects are read by range.
func (b bucketIO) object(name string, whole bool) (*file, []byte, error) {
	key, err := b.fs.Key(name)
	if err != nil {
		return nil, nil, err
	}
	// A user can guess these keys, and list them as files. The error must not show which exist.
	if catalogObject.MatchString(key) || tailObject.MatchString(path.Clean(key)) {
		return nil, nil, fmt.Errorf("%w: the name is that of an object of the catalog or the log", tablefile.ErrRefused)
	}
	if body, ok := BatchOf(b.ctx).find(b.fs, key); ok {
		return wholeFile(objstore.Info{Key: key}, body), body, nil
	}
	turns.JobOf(b.ctx).Idle()
	// Most objects are small. One request reads such an object, and shows that nothing follows.
	start, err := b.fs.Store.Get(b.ctx, key, 0, firstReadBytes)
	if err != nil {
		return nil, nil, storeError{err}
	}
	if len(start) < firstReadBytes {
		return wholeFile(objstore.Info{Key: key}, start), start, nil
	}
	info, err := b.fs.Store.Head(b.ctx, key)
	if err != nil {
		return nil, nil, storeError{err}
	}
	if info.Size > wholeBytesMax && !whole {
		return &file{SectionReader: io.NewSectionReader(rangeReader{b, key}, 0, info.Size), info: info}, nil, nil
	}
	if whole {
		if err := b.budget.CheckSize(info.Size); err != nil {
			return nil, nil, err
		}
	}
	if b.memory != nil {
		if err := b.memory.Grow(b.ctx, info.Size); err != nil {
			return nil, nil, err
		}
	}
	// The limit holds also if the object has been replaced since Head.
	body, err := b.fs.Store.Get(b.ctx, key, 0, max(info.Size, 1))
	if err != nil {
		return nil, nil, storeError{err}
	}
	return wholeFile(info, body), body, nil
}

// wholeFile returns an object that has been read.
func wholeFile(info objstore.Info, body []byte) *file {
	info.Size = int64(len(body))
	return &file{SectionReader: io.NewSectionReader(bytes.NewReader(body), 0, info.Size), info: info}
}

// Remove always fails, because the library cannot determine which files belong to a table.
func (b bucketIO) Remove(name string) error {
	return &fs.PathError{Op: "remove", Path: name, Err: errors.ErrUnsupported}
}

// file is an open object.
type file struct {
	*io.SectionReader
	info  objstore.Info // of the object as it is stored; without the time if it is small
	close func() error  // may be nil
	turn  func() error  // see AwaitTurn; may be nil
}

// rangeReader reads a large data file.
type rangeReader struct {
	io  bucketIO
	key string
}

// rangeBytesMax limits a request of a rangeReader. The store returns a buffer of its own, which no
// pool counts.
const rangeBytesMax = 16 << 20

func (r rangeReader) ReadAt(p []byte, off int64) (n int, _ error) {
	for piece := range slices.Chunk(p, rangeBytesMax) {
		got, err := r.io.fs.Store.Get(r.io.ctx, r.key, off+int64(n), int64(len(piece)))
		if err != nil {
			return n, fmt.Errorf("read %s at %d: %w", r.key, off+int64(n), storeError{err})
		}
		if n += copy(piece, got); len(got) < len(piece) {
			return n, io.EOF
		}
	}
	return n, nil
}

func (f *file) Close() error {
	if f.close == nil {
		return nil
	}
	return f.close()
}

func (f *file) Stat() (fs.FileInfo, error) { return stat{f.info}, nil }

type stat struct{ objstore.Info }

func (s stat) Name() string       { return path.Base(s.Key) }
func (s stat) Size() int64        { return s.Info.Size }
func (s stat) Mode() fs.FileMode  { return 0o444 }
func (s stat) ModTime() time.Time { return s.LastModified }
func (s stat) IsDir() bool        { return false }
func (s stat) Sys() any           { return nil }
