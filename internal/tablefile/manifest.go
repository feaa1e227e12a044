package tablefile

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/semaphore"

	"tidewater/internal/limit/turns"
)

const (
	// BytesMax limits a manifest or manifest list, both as it is stored and when it is decompressed.
	// Engines aim at 8 MiB.
	BytesMax = 128 << 20
	// DecodedMax is the default of a Budget, and enough for 100,000 data files with their statistics.
	DecodedMax = 512 << 20
	// DecodedMin is the Budget of a job in a broker with 1 GiB, and enough for 30,000 data files.
	DecodedMin = 160 << 20
	// listDecodedMax limits a decoded manifest list, which every reader holds as a whole. It is enough
	// for 70,000 manifests.
	listDecodedMax = 64 << 20
	// smallBytes is the decompressed size up to which a file does not wait for its turn. largeOpenMax
	// larger ones are open at a time.
	smallBytes   = 4 << 20
	largeOpenMax = 2
	// unreservedBytes is the decompressed size up to which a job reserves nothing. Its three copies fit
	// into turns.SmallBytes.
	unreservedBytes = turns.SmallBytes / 4
	// repeatsMax limits the entries of a list that repeat a manifest. Readers decode it each time, so
	// two small files could keep them busy for hours. Only a faulty engine writes such an entry.
	repeatsMax = 64
)

// large counts the large files that are open. It is shared by the process, as its memory is.
var large = semaphore.NewWeighted(largeOpenMax)

// Budget limits the decoded size of all files that are opened with it. A caller that keeps the
// entries of many manifests uses one Budget for them all. It is safe for concurrent use.
type Budget struct {
	left     atomic.Int64
	size     int64
	plainMax int   // limits each file, stored and decompressed
	listMax  int64 // limits a decoded list
	grows    bool  // a larger pool would raise the limits
}

// NewBudget returns a Budget of so many bytes of memory.
func NewBudget(bytes int64) *Budget {
	// Expanding a file takes about four times its size. Every Budget allows files of a usual size.
	const copies, usualBytes = 4, 32 << 20
	b := &Budget{size: bytes, listMax: listDecodedMax, plainMax: int(min(max(bytes/copies, usualBytes), BytesMax))}
	b.left.Store(bytes)
	return b
}

// BudgetFor is NewBudget with limits that also fit the pool of job, which may be nil. Entries and
// the file that is being expanded then take about twice the size of the pool at most.
func BudgetFor(job *turns.Job, bytes int64) *Budget {
	if job == nil {
		return NewBudget(bytes)
	}
	ofJob := max(job.PoolBytes()+job.PoolBytes()/4, DecodedMin)
	ofFile := ofJob / 5 // a quarter of the pool
	b := NewBudget(min(bytes, ofJob))
	b.plainMax, b.listMax, b.grows = int(min(int64(b.plainMax), ofFile)), min(b.listMax, ofFile), ofJob < bytes
	return b
}

// CheckSize returns an error that wraps ErrRefused if a stored file is too large to be opened.
func (b *Budget) CheckSize(bytes int64) error {
	if bytes > int64(b.plainMax) {
		return b.withRemedy(refused(fmt.Errorf("it has %d bytes, and %d are the limit", bytes, b.plainMax)))
	}
	return nil
}

// withRemedy adds what to do to the error of a limit.
func (b *Budget) withRemedy(err error) error {
	if b.grows {
		return fmt.Errorf("%w; raise the broker's setting memory", err)
	}
	return fmt.Errorf("%w; compact the table and its manifests with an engine", err)
}

// Manifest is a manifest or manifest list that Iceberg's library can decode within the limits.
type Manifest struct {
	*bytes.Reader
	release func()
}

// Close lets the next large file be opened.
func (m *Manifest) Close() error {
	m.release()
	return nil
}

// Open checks a manifest or manifest list, and returns a plain copy: not compressed, with only the
// parts of the header that readers need, and with the name of each file's format in upper case.
// DuckDB writes "parquet", and the library knows only "PARQUET".
//
// The caller closes the result before it opens another one. The error wraps ErrRefused, or is that
// of ctx.
func (b *Budget) Open(ctx context.Context, file []byte) (*Manifest, error) {
	return b.open(ctx, file, smallBytes, func(int) (func(), error) {
		return sync.OnceFunc(func() { large.Release(1) }), large.Acquire(ctx, 1)
	})
}

// OpenReserved is Open for a turns.Job that opens one file at a time. All but tiny files grow
// memory, which the caller releases. It does not also wait for other large files, whose readers may
// wait for the job's pool. The entries of all files of b stay reserved until the job's step ends.
// If they are many, the error can also be turns.ErrOverloaded. It calls Job.Compute, and the caller
// calls Job.Idle when it has decoded the file.
func (b *Budget) OpenReserved(ctx context.Context, file []byte, memory *turns.Reservation) (*Manifest, error) {
	if b.size-b.left.Load() > turns.SmallBytes && turns.JobOf(ctx).Overloaded() {
		return nil, turns.ErrOverloaded
	}
	if err := turns.JobOf(ctx).Compute(ctx); err != nil { // the header alone can take 30 ms
		return nil, err
	}
	m, err := b.open(ctx, file, unreservedBytes, func(plainBytes int) (func(), error) {
		return func() {}, memory.Grow(ctx, int64(len(file)+3*plainBytes)) // a block, its edited copy, and the result
	})
	if err != nil {
		return nil, err
	}
	if err := turns.Keep(ctx, b.size-b.left.Load()); err != nil {
		return nil, err
	}
	return m, nil
}

// open calls admit before it expands a file beyond freeBytes, and again before it goes beyond
// smallBytes. Only the release of the second call is used.
func (b *Budget) open(ctx context.Context, file []byte, freeBytes int, admit func(plainBytes int) (release func(), err error)) (*Manifest, error) {
	if err := b.CheckSize(int64(len(file))); err != nil {
		return nil, err
	}
	c, err := openContainer(file)
	if err != nil {
		return nil, err
	}
	m := &Manifest{release: func() {}}
	plain, err := b.plain(ctx, c, freeBytes)
	if errors.Is(err, errExpands) && freeBytes < smallBytes {
		if _, err := admit(smallBytes); err != nil {
			return nil, err
		}
		plain, err = b.plain(ctx, c, smallBytes)
	}
	if errors.Is(err, errExpands) {
		if m.release, err = admit(b.plainMax); err != nil {
			return nil, err
		}
		// Entries that are kept leave less room. Usual ones take five times their plain size.
		plain, err = b.plain(ctx, c, min(b.plainMax, max(int(b.left.Load()/2), smallBytes)))
	}
	if errors.Is(err, errExpands) || errors.Is(err, errEntries) {
		err = b.withRemedy(err)
	}
	if err != nil {
		m.release()
		return nil, err
	}
	m.Reader = bytes.NewReader(plain)
	return m, nil
}

func (b *Budget) plain(ctx context.Context, c *container, bytesMax int) ([]byte, error) {
	// Entries keep names from their file's schema, and a map of the fields in its partition spec. A
	// list can name one file many times.
	const specCopies = 2
	schemaCost := int64(len(c.schema.text) + specCopies*len(c.header["partition-spec"]))
	costMax := max(b.left.Load()-schemaCost, 0)
	var header [][2]string
	keys := []string{"format-version", "content", "partition-spec", "partition-spec-id", "schema-id"}
	if !c.schema.hasRecord("data_file", "partition") {
		// This is a list at best, but a list may name it as a manifest. The library then panics over the
		// missing fields, in goroutines of its own, unless the content makes it return an error first.
		header, keys = append(header, [2]string{"content", "manifest list"}), keys[:1]
		costMax = min(costMax, b.listMax)
	}
	for _, key := range keys {
		most := 32 // a number or a word, which the library quotes in its errors
		if key == "partition-spec" {
			most = schemaBytesMax
		}
		if value, ok := c.header[key]; len(value) > most {
			return nil, refused(fmt.Errorf("the property %s of its header has more than %d bytes", key, most))
		} else if ok {
			header = append(header, [2]string{key, value})
		}
	}
	out := c.plainHeader(append(header, [2]string{"avro.schema", c.schema.text}))
	listed, distinct := 0, map[string]bool{}
	// A small file can take a second, and a user's tables can have thousands of them.
	job := turns.JobOf(ctx)
	w := &walker{turn: func() error { return job.Compute(ctx) }, Edits: Edits{Text: func(field, value string) string {
		if field == "manifest_path" {
			listed, distinct[value] = listed+1, true
		}
		return upperCaseFormat(field, value)
	}}}
	cost, err := w.walk(c, bytesMax, costMax, func(records int64, block []byte) error {
		if records > 0 {
			out = c.appendBlock(out, records, block)
		}
		return nil
	})
	if cost > 0 {
		b.left.Add(-cost - schemaCost)
	}
	if repeats := listed - len(distinct); err == nil && repeats > repeatsMax {
		return nil, refused(fmt.Errorf("%d of its entries repeat a manifest; roll the table back with an engine", repeats))
	}
	return out, err
}

func upperCaseFormat(field, value string) string {
	if field == "data_file.file_format" {
		return strings.ToUpper(value)
	}
	return value
}
