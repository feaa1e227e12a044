package move

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"path"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

	"tidewater/internal/objstore"
)

const (
	// rangeKeys is how many keys a range has. Ranges are listed in parallel, which keeps the pause
	// short.
	rangeKeys = 4000
	// memoryBytes bounds the objects that are in memory. An object above wholeBytesMax
	// is read twice, in parts of partBytes: its checksum must be known before it is sent.
	memoryBytes   = 512 << 20
	wholeBytesMax = 256 << 20
	partBytes     = 16 << 20
	// clockSlack covers the rounding of a store's times, and the time of a small upload.
	clockSlack = 5 * time.Second
)

// copier is the state of a mover's passes.
type copier struct {
	memory *semaphore.Weighted
	// splits are the last keys of all ranges but the last, in order.
	splits []string
	// compared is when the last pass began, by the old store's clock. Older objects that the new bucket
	// has are equal. Before the first pass it is zero: the new bucket may have anything.
	compared time.Time

	mu       sync.Mutex // guards progress
	progress Progress
}

func (m *mover) report(change func(*Progress)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	p := &m.progress
	change(p)
	// The totals are from before the pass, and the cluster keeps writing.
	p.ObjectsTotal, p.BytesTotal = max(p.ObjectsTotal, p.Objects), max(p.BytesTotal, p.Bytes)
	m.Progress(*p)
}

// count lists the old bucket, for the progress and to divide its keys into ranges.
func (m *mover) count(ctx context.Context) error {
	m.memory = semaphore.NewWeighted(memoryBytes)
	for all := (lister{m: m, store: m.from.Store}); ; all.pop() {
		o, err := all.peek(ctx)
		if o == nil {
			return err
		}
		m.progress.BytesTotal += o.Size
		if m.progress.ObjectsTotal++; m.progress.ObjectsTotal%rangeKeys == 0 {
			m.splits = append(m.splits, o.Key)
		}
	}
}

// pass gives the new bucket every object that the old one has throughout the pass, and deletes
// those that the old one lacks throughout.
func (m *mover) pass(ctx context.Context, stage Stage) error {
	var began time.Time
	if err := m.retry(ctx, func() (err error) { began, err = m.from.Store.Now(ctx); return err }); err != nil {
		return err
	}
	m.report(func(p *Progress) {
		if p.Pass > 0 {
			p.ObjectsTotal, p.BytesTotal = p.Objects, p.Bytes
		}
		p.Stage, p.Pass, p.Objects, p.Bytes = stage, p.Pass+1, 0, 0
	})
	// A failed copy ends the listing, but not the other way round: the started copies complete.
	copies, ctx := newWorkers(ctx, m.Workers)
	ranges, listing := newWorkers(ctx, m.Workers)
	after := ""
	for _, last := range append(slices.Clone(m.splits), "") {
		from, to := &lister{m: m, store: m.from.Store, after: after, last: last}, &lister{m: m, store: m.To.Store, after: after, last: last}
		ranges.start(func() error {
			return m.compare(listing, from, to, func(work func(context.Context) error) {
				copies.start(func() error { return m.retry(ctx, func() error { return work(ctx) }) })
			})
		})
		after = last
	}
	errList := ranges.wait()
	if err := copies.wait(); err != nil {
		return err
	}
	m.compared = began.Add(-clockSlack)
	return errList
}

// compare walks one range of both buckets, and starts the work that makes it equal.
func (m *mover) compare(ctx context.Context, from, to *lister, start func(func(context.Context) error)) error {
	for {
		want, err := from.peek(ctx)
		if err != nil {
			return err
		}
		have, err := to.peek(ctx)
		if err != nil || want == nil && have == nil {
			return err
		}
		if want == nil || have != nil && have.Key < want.Key {
			to.pop()
			start(func(ctx context.Context) error { return m.remove(ctx, have.Key) })
			continue
		}
		from.pop()
		present := have != nil && have.Key == want.Key
		if present {
			to.pop()
		}
		sameSize := present && have.Size == want.Size
		done := func(p *Progress) { p.Objects, p.Bytes = p.Objects+1, p.Bytes+want.Size }
		if present && m.equal(want, have) {
			m.report(done)
			continue
		}
		start(func(ctx context.Context) error {
			if err := m.copyNewest(ctx, *want, present, sameSize); err != nil {
				return fmt.Errorf("copy %s: %w", want.Key, err)
			}
			m.report(done)
			return nil
		})
	}
}

// equal reports whether the lists prove that an object needs no copy.
func (m *mover) equal(want, have *objstore.Info) bool {
	if constant(want.Key) && !m.mayChange(want.Key) {
		return want.Size == have.Size
	}
	return !m.compared.IsZero() && want.LastModified.Before(m.compared)
}

func (m *mover) remove(ctx context.Context, key string) error {
	if err := m.leads(ctx); err != nil {
		return err
	}
	return m.To.Store.Delete(ctx, key)
}

// mayChange reports whether a constant object may have other bytes in the new bucket.
func (m *mover) mayChange(key string) bool { return m.Verbatim != nil && path.Ext(key) == ".parquet" }

// verbatim reports whether an object is known to have the same bytes in both buckets.
func (m *mover) verbatim(ctx context.Context, o objstore.Info, sameSize bool) (bool, error) {
	// Users can put files of any name and size into their tables' folders.
	if huge := m.Verbatim != nil && o.Size > wholeBytesMax; !huge && !m.mayChange(o.Key) {
		return constant(o.Key), nil
	}
	// The question costs requests, so ask only if the answer can save reading the file whole.
	if !sameSize && o.Size <= wholeBytesMax {
		return false, nil
	}
	same, err := m.Verbatim(ctx, o.Key, o.Size)
	if errors.Is(err, objstore.ErrNotFound) {
		return false, nil // copy finds that, too
	}
	return same, err
}

// errGrown means that an object is larger than its list or Head has said.
var errGrown = errors.New("it keeps growing; stop its writer, and move again")

// copyNewest is copy for an object that may have been replaced since the list. The size decides
// whether it fits into memory, so a larger object starts over.
func (m *mover) copyNewest(ctx context.Context, o objstore.Info, present, sameSize bool) error {
	const triesMax = 5
	err := m.copy(ctx, o, present, sameSize)
	for try := 1; errors.Is(err, errGrown) && try < triesMax; try++ {
		newest, errHead := m.from.Store.Head(ctx, o.Key)
		if errors.Is(errHead, objstore.ErrNotFound) {
			return m.remove(ctx, o.Key)
		} else if errHead != nil {
			return errHead
		}
		o.Size = newest.Size
		err = m.copy(ctx, o, present, false)
	}
	return err
}

// copy copies one object. present says that the new bucket has an object under the key, and
// sameSize that its size is that of the old one.
func (m *mover) copy(ctx context.Context, o objstore.Info, present, sameSize bool) error {
	verbatim, err := m.verbatim(ctx, o, sameSize)
	if err != nil || verbatim && sameSize && constant(o.Key) {
		return err
	}
	large := o.Size > wholeBytesMax && verbatim
	weight := min(o.Size, memoryBytes)
	if large {
		weight = partBytes
	}
	if err := m.memory.Acquire(ctx, weight); err != nil {
		return err
	}
	defer m.memory.Release(weight)
	if large {
		return m.copyInParts(ctx, o, present)
	}
	// Each read names its length, and one byte more to notice a longer object. A store's client also
	// allows more time for a large read only if it knows the length.
	body, err := m.from.Store.Get(ctx, o.Key, 0, o.Size+1)
	if int64(len(body)) > o.Size {
		return errGrown
	}
	if errors.Is(err, objstore.ErrNotFound) {
		return m.remove(ctx, o.Key) // it was deleted after the list
	}
	if err == nil && !verbatim {
		body, err = m.Rewrite(ctx, o.Key, body)
	}
	if err != nil {
		return err
	}
	if present {
		if have, err := m.To.Store.Get(ctx, o.Key, 0, int64(len(body))+1); err != nil && !errors.Is(err, objstore.ErrNotFound) {
			return err
		} else if err == nil && bytes.Equal(have, body) {
			return nil
		}
	}
	if err := m.leads(ctx); err != nil {
		return err
	}
	if err := m.To.Store.Put(ctx, o.Key, body); err != nil {
		return err
	}
	m.copied(int64(len(body)))
	return nil
}

func (m *mover) copied(size int64) {
	m.report(func(p *Progress) { p.Copied, p.CopiedBytes = p.Copied+1, p.CopiedBytes+size })
}

// copyInParts copies an object that is too large for memory.
func (m *mover) copyInParts(ctx context.Context, o objstore.Info, present bool) error {
	open := func(ctx context.Context) io.ReadCloser {
		return io.NopCloser(&partReader{read: func(at int64) ([]byte, error) { return m.from.Store.Get(ctx, o.Key, at, partBytes) }})
	}
	sum := crc32.New(crc32.MakeTable(crc32.Castagnoli))
	_, err := io.Copy(sum, open(ctx))
	if err == nil && present {
		err = m.remove(ctx, o.Key) // it may have other bytes
	}
	if err == nil {
		err = m.leads(ctx)
	}
	if err == nil {
		err = m.To.Store.PutStreamIfAbsent(ctx, o.Key, objstore.Stream{Size: o.Size, CRC: sum.Sum32(), Open: open})
	}
	switch {
	case errors.Is(err, objstore.ErrNotFound):
		if _, errHead := m.from.Store.Head(ctx, o.Key); errors.Is(errHead, objstore.ErrNotFound) {
			return nil // it was deleted after the list
		}
	case err == nil, errors.Is(err, objstore.ErrExists): // an earlier try has lost its reply
		m.copied(o.Size)
		return nil
	}
	return err
}

// partReader reads an object range by range.
type partReader struct {
	read func(at int64) ([]byte, error)
	at   int64
	rest []byte
}

// Read implements io.Reader.
func (r *partReader) Read(p []byte) (n int, err error) {
	if len(r.rest) == 0 {
		if r.rest, err = r.read(r.at); err != nil {
			return 0, err
		}
		if r.at += int64(len(r.rest)); len(r.rest) == 0 {
			return 0, io.EOF
		}
	}
	n = copy(p, r.rest)
	r.rest = r.rest[n:]
	return n, nil
}

// lister returns the objects that move, from after (exclusive) to last (inclusive; empty for all).
type lister struct {
	m           *mover
	store       objstore.Store
	after, last string
	page        []objstore.Info
	ended       bool
}

// peek returns the next object, or nil at the end or after an error.
func (l *lister) peek(ctx context.Context) (*objstore.Info, error) {
	for len(l.page) == 0 && !l.ended {
		var page objstore.Page
		if err := l.m.retry(ctx, func() (err error) { page, err = l.store.List(ctx, Prefix, l.after, 1000); return err }); err != nil {
			return nil, err
		}
		if page.More && len(page.Objects) == 0 {
			return nil, fmt.Errorf("list after %q: the store reports more keys but returns none", l.after)
		}
		l.ended = !page.More
		for _, o := range page.Objects {
			if l.after = o.Key; l.last != "" && o.Key > l.last {
				l.ended = true
			} else if !strings.HasPrefix(o.Key, stepsPrefix) && !strings.HasSuffix(o.Key, "/") { // tools mark folders so
				l.page = append(l.page, o)
			}
		}
	}
	if err := ctx.Err(); err != nil || len(l.page) == 0 {
		return nil, err
	}
	return &l.page[0], nil
}

func (l *lister) pop() { l.page = l.page[1:] }
