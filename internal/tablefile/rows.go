package tablefile

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync"

	"golang.org/x/sync/semaphore"

	"tidewater/internal/guard"
	"tidewater/internal/limit/turns"
)

// Iceberg's library reads the data files and delete files of any writer. It gets a view of each
// file, which returns only bytes that were checked in the same call or are kept in memory. So a
// writer gains nothing by replacing an object while it is read.

const (
	// RowsMax limits the rows of a file, and the positions in a deletion vector.
	RowsMax = 500_000_000
	// BatchRowsMax is the largest batch in which the library may read rows.
	BatchRowsMax = 1024

	// heldBytesMax limits the column chunks, dictionaries and pages that are in memory together.
	// Engines aim at row groups of 128 MB, and some write a file of 512 MB as one group.
	heldBytesMax = 768 << 20
	// batchBytesMax limits the decoded values of a batch, and rowBytesMax those of a batch of one row.
	batchBytesMax, rowBytesMax = 64 << 20, 128 << 20
	// fillBytesMax limits Plan.RowFill. A schema alone causes that memory, without any data.
	fillBytesMax = 16 << 20
	// deletesBytesMax limits the deletes that the library keeps for one data file. It needs
	// positionCost for a position, and keyCost and twice the values for a row of an equality delete.
	deletesBytesMax, positionCost, keyCost = 512 << 20, 32, 96
	// PositionsMax is the most rows of a position delete file that can be read.
	PositionsMax = deletesBytesMax / positionCost
	// A read is large from largeReadBytes on. A process has largeReadsMax of these at a time,
	// without the reads of a turns.Job, which reserve their bytes.
	largeReadBytes, largeReadsMax = 64 << 20, 2
	// A batch counts batchCopies times toward that: the library and the caller copy and encode it.
	batchCopies = 8
	// In a job, row group and deletes together take at most jobPools times the size of its pool,
	// and a batch of several rows jobBatchBytesMax.
	jobPools, jobBatchBytesMax = 3, 16 << 20
	// A job may have rowCopies of a larger row at once. With the rest, they take at most rowPools.
	// Arrow's writer alone makes seven, for its dictionary and statistics.
	rowCopies, rowPools = 10, 5
)

var largeReads = semaphore.NewWeighted(largeReadsMax)

// ErrLargeBatch means that a batch needs too much memory. Smaller batches may fit. An error that
// wraps it also wraps ErrRefused.
var ErrLargeBatch = errors.New("its rows need too much memory")

var errLargeFill = fmt.Errorf("%w: the table's fixed types and defaults take more than %d MiB in each row; drop the longest of these columns",
	ErrLargeBatch, fillBytesMax>>20)

// Role says what the library keeps of a file.
type Role int

// The roles, by rising cost.
const (
	Data Role = iota
	PositionDeletes
	EqualityDeletes
)

// Plan says how the library reads a data file.
type Plan struct {
	// BatchRows is how many rows it takes at a time, at least 1.
	BatchRows int
	// FileRows is the number of rows in the file's manifest entry.
	FileRows int64
	// RowFill and ItemFill are the most bytes that it adds to a row, and to an item of a list or map,
	// for columns that the file lacks.
	RowFill, ItemFill int64
	// BytesMax, unless it is 0, lowers each limit on memory to this size: for a footer, a page, a row
	// group, a batch and the deletes.
	BytesMax int64
	// GroupBytesMax, unless it is 0, replaces the limit for a row group.
	GroupBytesMax int64
}

// groupLimit returns the limit on the memory for a row group.
func (p *Plan) groupLimit() int64 { return p.limit(cmp.Or(p.GroupBytesMax, heldBytesMax)) }

// limit returns a limit on memory, or BytesMax if that is lower.
func (p *Plan) limit(bytes int64) int64 { return min(bytes, cmp.Or(p.BytesMax, bytes)) }

// Rows limits the memory for reading one data file together with its delete files. It is safe for
// concurrent use.
type Rows struct {
	ctx               context.Context
	plan              Plan
	job               *turns.Job // may be nil
	heldMax, batchMax int64      // the limits of this read

	mu            sync.Mutex // held while a column chunk is checked, so that one is decoded at a time
	held, deletes int64
	batch         int64 // the decoded values of the largest batch
	positions     int64 // the rows of position delete files
	loading       int64 // the most that is allocated for a page or a footer before it is measured
	nextChunk     int64 // the largest chunk that the library may still allocate; see largeChunkBytes
	buffers       int64 // the most that was reserved for the buffers of an Allocator
	memory        turns.Reservation
	large, closed bool
	err           error
}

// NewRows returns the limits for one read. The caller closes it.
func NewRows(ctx context.Context, plan Plan) *Rows {
	r := &Rows{ctx: ctx, plan: plan, heldMax: plan.groupLimit(), batchMax: batchBytesMax}
	if job := turns.JobOf(ctx); job != nil {
		r.job, r.heldMax, r.batchMax = job, min(r.heldMax, jobPools*job.PoolBytes()), jobBatchBytesMax
	}
	return r
}

// Err returns the first error of the files. The library may drop such an error, or change it into
// text.
func (r *Rows) Err() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// Close ends the read, and returns Err.
func (r *Rows) Close() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.large {
		largeReads.Release(1)
	}
	r.memory.Release()
	r.job.Idle()
	r.large, r.closed = false, true
	return r.err
}

// ReserveGenerated reserves memory that a batch needs although no file has its values. The error
// wraps ErrLargeBatch if that is too much.
func (r *Rows) ReserveGenerated(bytes int64) error {
	return r.check(func() error {
		if r.tooLarge(bytes) {
			return ErrLargeBatch
		}
		r.batch = max(r.batch, bytes/batchCopies)
		return r.reserve(0, 0)
	})
}

// tooLarge reports whether a batch of this size is above its limit.
func (r *Rows) tooLarge(bytes int64) bool {
	return bytes > r.plan.limit(rowBytesMax) || bytes > r.batchMax && r.plan.BatchRows > 1
}

// reserve adds to the memory in use. Each page and each batch passes here, so a job also waits here
// for a processor. The caller holds mu.
func (r *Rows) reserve(held, deletes int64) error {
	r.held, r.deletes = r.held+held, r.deletes+deletes
	r.buffers = max(r.buffers, r.held+min(batchCopies*r.batch, arraysBytesMax))
	// A job keeps positions in a bitmap, with about a byte for each.
	ofJob := r.held + r.deletes - (positionCost-1)*r.positions
	switch {
	case r.held > r.plan.groupLimit():
		return refused(fmt.Errorf("a row group needs more than %d MiB of memory", r.plan.groupLimit()>>20))
	case r.deletes > r.plan.limit(deletesBytesMax):
		return refused(fmt.Errorf("the deletes for one data file need more than %d MiB of memory", r.plan.limit(deletesBytesMax)>>20))
	case r.job != nil && ofJob > r.heldMax:
		return refused(fmt.Errorf("a row group and its deletes need more than %d MiB, a limit that grows with the broker's setting memory", r.heldMax>>20))
	case r.job != nil && r.batch > jobBatchBytesMax && ofJob+rowCopies*r.batch > rowPools*r.job.PoolBytes():
		return refused(fmt.Errorf("a row of %d MiB and its row group need too much memory; raise the broker's setting memory", r.batch>>20))
	case r.closed:
	case r.job.Overloaded():
		return turns.ErrOverloaded
	case r.job != nil:
		return r.reserveForJob(ofJob)
	case r.held+r.deletes+batchCopies*r.batch > largeReadBytes && !r.large:
		if err := largeReads.Acquire(r.ctx, 1); err != nil {
			return err
		}
		r.large = true
	}
	return r.ctx.Err()
}

// reserveForJob reserves the bytes that are in use, and those that the library may allocate before
// the next check.
func (r *Rows) reserveForJob(usedBytes int64) error {
	// The library allocates these again for each chunk and batch, while it still has the last ones.
	// Others may have filled the memory since the reservation.
	next := max(r.loading, r.nextChunk) + batchCopies*r.batch
	return cmp.Or(r.memory.Grow(r.ctx, usedBytes+next), r.job.Compute(r.ctx), r.job.CheckRoom(next))
}

// expect reserves bytes that are allocated before they can be measured. The caller holds mu.
func (r *Rows) expect(bytes int64) error {
	r.loading = max(r.loading, bytes)
	return r.reserve(0, 0)
}

// expectFooter is expect for a decoded footer, which must fit the limit. The caller holds mu.
func (r *Rows) expectFooter(bytes int64) error {
	if bytes > r.heldMax {
		return fmt.Errorf("its footer needs more than %d MiB of memory", r.heldMax>>20)
	}
	return r.expect(bytes)
}

// check runs a check of bytes that are in memory. So any fault is one of the file.
func (r *Rows) check(fn func() error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err != nil {
		return r.err
	}
	err := guard.Call(fn)
	if fault := (*guard.PanicError)(nil); errors.As(err, &fault) {
		err = fmt.Errorf("it is malformed: %v", fault.Value)
	}
	if err = CutError(err); err != nil && !errors.Is(err, ErrRefused) && !errors.Is(err, turns.ErrOverloaded) && r.ctx.Err() == nil {
		return refused(err)
	}
	return err
}

// fail records the error of a file, and returns the first one of all files.
func (r *Rows) fail(name string, err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.err == nil {
		r.err = fmt.Errorf("read %s: %w", name, err)
	}
	return r.err
}

// view is a file as the library may read it.
type view interface {
	size() int64
	// read fills p.
	read(p []byte, at int64) error
	// release returns the memory that the library frees with the file. The caller holds Rows.mu.
	release()
}

// idleReader holds no processor while it waits for the bucket.
type idleReader struct {
	body io.ReaderAt
	job  *turns.Job
}

func (r idleReader) ReadAt(p []byte, at int64) (int, error) {
	r.job.Idle()
	return r.body.ReadAt(p, at)
}

// File is a Parquet or Puffin file whose reads are checked.
type File struct {
	rows *Rows
	name string
	view view
}

// Open checks the footer of a Parquet or Puffin file. Users choose names, so the contents decide
// which it is. Errors here and in later reads are those of body or of the context, or wrap
// ErrRefused or turns.ErrOverloaded.
func (r *Rows) Open(name string, role Role, body *io.SectionReader) (*File, error) {
	f := &File{rows: r, name: name}
	body = io.NewSectionReader(idleReader{body, r.job}, 0, body.Size())
	magic, err := readAt(body, body.Size()-4, 4)
	switch {
	case err != nil:
	case string(magic) == parquetMagic:
		f.view, err = openParquetView(r, role, body)
	case string(magic) == puffinMagic:
		f.view, err = openPuffinView(r, body)
	default:
		err = refused(errors.New("it is no Parquet or Puffin file"))
	}
	if err != nil {
		return nil, r.fail(name, err)
	}
	return f, nil
}

// ReadAt implements io.ReaderAt.
func (f *File) ReadAt(p []byte, at int64) (int, error) {
	if err := f.view.read(p, at); err != nil {
		return 0, f.rows.fail(f.name, err)
	}
	return len(p), nil
}

// Size returns the size of the file as the library gets it. That may be more than is stored.
func (f *File) Size() int64 { return f.view.size() }

// Close implements io.Closer.
func (f *File) Close() error {
	f.rows.mu.Lock()
	defer f.rows.mu.Unlock()
	f.view.release()
	f.rows.job.Idle()
	return nil
}

var errOutside = errors.New("it names bytes outside its parts")

// readAt returns a range of a file. The caller has limited length.
func readAt(body *io.SectionReader, at, length int64) ([]byte, error) {
	if at < 0 || length < 0 || length > body.Size()-at {
		return nil, refused(errOutside)
	}
	p := make([]byte, length)
	return p, fill(body, p, at)
}

func fill(body io.ReaderAt, p []byte, at int64) error {
	if n, err := body.ReadAt(p, at); n < len(p) {
		return err
	}
	return nil
}

// bufferedRange is a range of a file that is in memory.
type bufferedRange struct {
	at    int64
	bytes []byte
}

// copyTo fills p, if the piece has all of that range.
func (c bufferedRange) copyTo(p []byte, at int64) bool {
	if at < c.at || at-c.at > int64(len(c.bytes)-len(p)) {
		return false
	}
	copy(p, c.bytes[at-c.at:])
	return true
}

// ReadAt implements io.ReaderAt. The rest of the file is zeros.
func (c bufferedRange) ReadAt(p []byte, at int64) (int, error) {
	clear(p)
	if at >= c.at && at-c.at < int64(len(c.bytes)) {
		copy(p, c.bytes[at-c.at:])
	}
	return len(p), nil
}
