package server

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"tidewater/catalog"
	"tidewater/internal/objstore"
)

const (
	// recordsKept is how many of the newest objects of a series are never deleted.
	recordsKept = 20
	// recordsGrace is how old, by the store's clock, an object must be before
	// it is deleted: longer than any request runs.
	recordsGrace = time.Hour
	// recordsDeletedMax limits how many objects one cleanup deletes.
	recordsDeletedMax = 100
	// putTries limits how often a write without a reply is repeated. The bytes are the same, so this
	// is safe.
	putTries = 3
)

// errTaken is the kind of catalog.ErrConflict in which an object was never written.
var errTaken = errors.New("was written by another commit")

// versionSeries is the numbered objects under one folder; the highest counts. Numbers
// begin at 1, have no gap above the cleaned part, and are never used again: a
// dropped name keeps its last object.
//
// A write of N+1 counts when N still exists after it. Cleaning leaves the
// newest recordsKept and what is younger than recordsGrace, so if N is gone,
// the series went on long ago, and the N+1 just written lies far below its end,
// where no reader looks: readers take the highest of a list and go on from there.
type versionSeries struct {
	store  objstore.Store
	dir    string // ends in a slash
	format string
}

func (s versionSeries) key(number uint64) string { return fmt.Sprintf("%s%020d", s.dir, number) }

func numberOf(key, dir string) (uint64, bool) {
	digits, ok := strings.CutPrefix(key, dir)
	if !ok || len(digits) != 20 {
		return 0, false
	}
	n, err := strconv.ParseUint(digits, 10, 64)
	return n, err == nil && n > 0
}

// get reads one object; missing is (zero, false, nil). A corrupt one is no error, so that a later
// object can replace it: see record.corrupt.
func (s versionSeries) get(ctx context.Context, number uint64) (record, bool, error) {
	b, err := s.store.Get(ctx, s.key(number), 0, recordBytesMax+1)
	if errors.Is(err, objstore.ErrNotFound) {
		return record{}, false, nil
	}
	if err != nil {
		return record{}, false, storeError("read", s.key(number), err)
	}
	r, err := decodeRecord(b, s.format)
	if err == nil && r.Number != number {
		err = fmt.Errorf("%w: number is %d", errCorrupt, r.Number)
	}
	if errors.Is(err, errCorrupt) {
		return record{Number: number, corrupt: fmt.Errorf("read %s: %w", s.key(number), err)}, true, nil
	}
	if err != nil {
		return record{}, false, fmt.Errorf("read %s: %w", s.key(number), err)
	}
	return r, true, nil
}

// latest returns the newest object, or the zero record if there is none. known is the caller's
// cached record, or zero. With a cached record, one read shows whether it is still the newest.
func (s versionSeries) latest(ctx context.Context, known record) (record, error) {
	newest := known
	if newest.Number == 0 {
		r, err := s.highest(ctx)
		if err != nil || r.Number == 0 {
			return r, err
		}
		newest = r
	}
	newest, err := s.follow(ctx, newest)
	if err != nil {
		return record{}, err
	}
	// If the known one is gone, the series was cleaned past it, and what stands
	// next to it may be the work of a writer that slept.
	if known.Number != 0 {
		found, err := s.has(ctx, known.Number)
		if err != nil {
			return record{}, err
		}
		if !found {
			return s.latest(ctx, record{})
		}
	}
	return newest, nil
}

// follow returns the last of the objects from r on. It asks by exact names, because a list may be
// late, and a cached record old.
func (s versionSeries) follow(ctx context.Context, r record) (record, error) {
	for {
		next, found, err := s.get(ctx, r.Number+1)
		if err != nil || !found {
			return r, err
		}
		r = next
	}
}

// latestFrom is latest for a caller that has just listed the series, and saves another list. listed
// is the highest number there, or 0. Objects never change, so known saves a read if it is that one.
func (s versionSeries) latestFrom(ctx context.Context, listed uint64, known record) (_ record, err error) {
	if listed != 0 && known.Number != listed {
		if known, _, err = s.get(ctx, listed); err != nil {
			return record{}, err
		}
	}
	if listed == 0 || known.Number == 0 {
		return s.latest(ctx, known)
	}
	return s.follow(ctx, known)
}

// has reports whether the record of a number is there.
func (s versionSeries) has(ctx context.Context, number uint64) (bool, error) {
	_, err := s.store.Head(ctx, s.key(number))
	if errors.Is(err, objstore.ErrNotFound) {
		return false, nil
	}
	if err != nil {
		return false, storeError("look up", s.key(number), err)
	}
	return true, nil
}

// highest lists the series.
func (s versionSeries) highest(ctx context.Context) (record, error) {
	numbers, err := s.list(ctx)
	if err != nil {
		return record{}, err
	}
	for i := len(numbers) - 1; i >= 0; i-- {
		r, found, err := s.get(ctx, numbers[i].number)
		if err != nil || found {
			return r, err
		}
	}
	return record{}, nil
}

type listedVersion struct {
	number uint64
	info   objstore.Info
}

// pastSeries returns the key after which a search for folders continues that has come to a key: it
// skips the rest of the key's series, which is endless in a bucket that refuses deletes.
func pastSeries(key string) string {
	dir := key[:strings.LastIndexByte(key, '/')+1]
	if _, ok := numberOf(key, dir); !ok || !strings.HasSuffix(dir, tableSuffix) {
		return key
	}
	return versionSeries{dir: dir}.key(math.MaxUint64)
}

// list returns objects of the series in ascending order. It may leave out all but the newest ones.
func (s versionSeries) list(ctx context.Context) ([]listedVersion, error) {
	var out []listedVersion
	after := ""
	for {
		page, err := s.store.List(ctx, s.dir, after, 1000)
		if err != nil {
			return nil, storeError("list", s.dir, err)
		}
		for _, o := range page.Objects {
			after = o.Key
			if n, ok := numberOf(o.Key, s.dir); ok {
				out = append(out, listedVersion{n, o})
			}
		}
		if !page.More {
			return out, nil
		}
		// Only a bucket that refuses deletes has more than a page of them.
		last, _ := numberOf(after, s.dir)
		near, err := objstore.SkipAhead(ctx, s.store, s.dir, s.key, last)
		if err != nil {
			return nil, storeError("list", s.dir, err)
		}
		after = max(after, s.key(near))
	}
}

// put writes r as the successor of number r.Number-1. catalog.ErrConflict:
// another object has the number. catalog.ErrUnknown: the object may exist, now
// or later.
func (s versionSeries) put(ctx context.Context, r record) error {
	body, err := r.encode()
	if err != nil {
		return err
	}
	key := s.key(r.Number)
	var last error
	for try := range putTries {
		last = s.store.PutIfAbsent(ctx, key, body)
		if last == nil {
			return s.counts(ctx, r)
		}
		if errors.Is(last, objstore.ErrDenied) {
			if try > 0 {
				break // the first one may have been carried out
			}
			return storeError("write", key, last)
		}
		// Exists, or the reply was lost: whose is it?
		there, err := s.store.Get(ctx, key, 0, recordBytesMax+1)
		if err == nil && bytes.Equal(there, body) {
			return s.counts(ctx, r)
		}
		if err == nil {
			return fmt.Errorf("%w: %s %w", catalog.ErrConflict, key, errTaken)
		}
		if ctx.Err() != nil {
			break
		}
	}
	return fmt.Errorf("%w: write %s: %w", catalog.ErrUnknown, key, last)
}

// counts checks that the predecessor of a written object still exists.
func (s versionSeries) counts(ctx context.Context, r record) error {
	if r.Number == 1 {
		return nil // nothing is cleaned before there are recordsKept objects, and then 1 is taken or far below
	}
	found, err := s.has(ctx, r.Number-1)
	if err != nil {
		return fmt.Errorf("%w: %w", catalog.ErrUnknown, err)
	}
	if found {
		return nil
	}
	_ = s.store.Delete(ctx, s.key(r.Number)) // best effort; it is never read
	return fmt.Errorf("%w: %s continues a cleaned part of the series", catalog.ErrConflict, s.key(r.Number))
}

// clean deletes objects that are neither among the newest nor young.
func (s versionSeries) clean(ctx context.Context, newest uint64) error {
	if newest <= recordsKept {
		return nil
	}
	now, err := s.store.Now(ctx)
	if err != nil {
		return storeError("ask the time of", s.dir, err)
	}
	page, err := s.store.List(ctx, s.dir, "", recordsDeletedMax)
	if err != nil {
		return storeError("list", s.dir, err)
	}
	var old []string
	for _, o := range page.Objects {
		n, ok := numberOf(o.Key, s.dir)
		if ok && n+recordsKept <= newest && now.Sub(o.LastModified) > recordsGrace {
			old = append(old, o.Key)
		}
	}
	if len(old) == 0 {
		return nil
	}
	return objstore.DeleteIfAllowed(ctx, s.store, old...)
}

// storeFailure is an error of the store. Its text names keys, which show what tables there are.
type storeFailure struct{ error }

func (f storeFailure) Unwrap() error { return f.error }

// storeError turns the store's kinds into the catalog's.
func storeError(verb, key string, err error) error {
	kind := catalog.ErrUnavailable
	if errors.Is(err, objstore.ErrDenied) {
		kind = catalog.ErrDenied
	}
	return storeFailure{fmt.Errorf("%s %s: %w: %w", verb, key, kind, err)}
}
