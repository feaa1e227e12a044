package manifest

import (
	"context"
	"errors"
	"fmt"

	"tidewater/internal/objstore"
)

// Reader follows the manifests of one partition. It is not safe for concurrent use.
type Reader struct {
	store  objstore.Store
	dir    Dir
	cur    *Manifest
	lowest uint64 // the lowest manifest number in the last listing
	quiet  int    // polls in a row that have found no next manifest
}

// NewReader returns a Reader without a manifest. Call Load or Poll to read one.
func NewReader(store objstore.Store, dir Dir) *Reader { return &Reader{store: store, dir: dir} }

// Current returns the newest manifest read, or nil if none was read. The caller must not change it.
func (r *Reader) Current() *Manifest { return r.cur }

// listRaces limits the attempts of Load. An attempt fails if the writer deletes the listed manifest
// before Load reads it.
const listRaces = 4

// A Poll that has read stepsMax manifests lists them, in order to skip the others. So does one in
// quietPollsMax that find nothing new.
const stepsMax, quietPollsMax = 8, 32

// Load lists the manifests and reads the newest. It returns objstore.ErrNotFound if there is none.
func (r *Reader) Load(ctx context.Context) error {
	for range listRaces {
		numbers, err := Numbers(ctx, r.store, r.dir.ManifestPrefix(), 0)
		if err != nil {
			return err
		}
		if len(numbers) == 0 {
			return fmt.Errorf("manifests of %s: %w", r.dir.ID, objstore.ErrNotFound)
		}
		m, err := r.read(ctx, numbers[len(numbers)-1])
		if errors.Is(err, objstore.ErrNotFound) {
			continue
		}
		if err != nil {
			return err
		}
		r.cur, r.lowest = m, numbers[0]
		return nil
	}
	return fmt.Errorf("manifests of %s vanish while they are read: %w", r.dir.ID, objstore.ErrUnavailable)
}

// Poll advances to the newest manifest and reports whether it changed. It normally reads the next
// numbers directly, without a listing.
func (r *Reader) Poll(ctx context.Context) (bool, error) {
	if r.cur == nil {
		err := r.Load(ctx)
		if errors.Is(err, objstore.ErrNotFound) {
			return false, nil
		}
		return err == nil, err
	}
	had := r.cur.Number
	for steps := 1; ; steps++ {
		next, err := r.read(ctx, r.cur.Number+1)
		missing := errors.Is(err, objstore.ErrNotFound)
		if err != nil && !missing {
			return r.cur.Number != had, err
		}
		// Trust that result only if the current manifest still exists. Otherwise the writer has deleted
		// old manifests since the last poll. Then the next number may be missing because it was deleted
		// too, or exist because a fenced writer created it again. Only a listing finds the newest.
		_, err = r.store.Head(ctx, r.dir.Manifest(r.cur.Number))
		switch {
		case errors.Is(err, objstore.ErrNotFound):
			if err := r.Load(ctx); err != nil {
				return false, err
			}
			return r.cur.Number != had, nil
		case err != nil:
			return r.cur.Number != had, fmt.Errorf("check manifest %d of %s: %w", r.cur.Number, r.dir.ID, err)
		case missing && r.cur.Number == had:
			return r.pollQuiet(ctx)
		case missing:
			return true, nil
		}
		if next.Epoch < r.cur.Epoch {
			return false, fmt.Errorf("manifest %d of %s: %w: epoch %d after %d", next.Number, r.dir.ID, ErrCorrupt, next.Epoch, r.cur.Epoch)
		}
		if r.cur, r.quiet = next, 0; steps%stepsMax == 0 {
			if _, err := r.skipToListed(ctx); err != nil {
				return true, err
			}
		}
	}
}

// pollQuiet ends a Poll that has found the current manifest, and none after it. That usually means
// that it is the newest. But both may have been deleted, and a fenced writer or a late request may
// have created the current number again. Only a listing shows that, and it costs as much as a dozen
// reads.
func (r *Reader) pollQuiet(ctx context.Context) (bool, error) {
	if r.quiet++; r.quiet < quietPollsMax {
		return false, nil
	}
	r.quiet = 0
	return r.skipToListed(ctx)
}

// skipToListed reads the newest manifest in a listing, and reports whether there was a newer one.
// Unlike Load it never goes back, even if the listing is late.
func (r *Reader) skipToListed(ctx context.Context) (bool, error) {
	newest, err := Newest(ctx, r.store, r.dir.ManifestPrefix(), r.cur.Number)
	if err != nil || newest <= r.cur.Number {
		return false, err
	}
	m, err := r.read(ctx, newest)
	if errors.Is(err, objstore.ErrNotFound) {
		return false, nil // the writer has deleted it meanwhile
	} else if err != nil {
		return false, err
	}
	r.cur = m
	return true, nil
}

func (r *Reader) read(ctx context.Context, n uint64) (*Manifest, error) {
	body, err := r.store.Get(ctx, r.dir.Manifest(n), 0, -1)
	if err != nil {
		return nil, fmt.Errorf("read manifest %d of %s: %w", n, r.dir.ID, err)
	}
	m, err := Decode(body)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", r.dir.Manifest(n), err)
	}
	if m.Number != n || m.Partition != r.dir.ID || m.Header.ClusterID != r.dir.Layout.ClusterID || m.Header.Incarnation != r.dir.Layout.Incarnation {
		return nil, fmt.Errorf("read %s: %w: it says number %d of %s in incarnation %d",
			r.dir.Manifest(n), ErrCorrupt, m.Number, m.Partition, m.Header.Incarnation)
	}
	return m, nil
}

// ReadPage reads a page of old entries.
func ReadPage(ctx context.Context, store objstore.Store, p Page) ([]Entry, error) {
	body, err := store.Get(ctx, p.Key, 0, -1)
	if err != nil {
		return nil, fmt.Errorf("read page %s: %w", p.Key, err)
	}
	entries, err := DecodePage(body)
	if err != nil {
		return nil, fmt.Errorf("read page %s: %w", p.Key, err)
	}
	if len(entries) != int(p.Entries) || len(entries) == 0 || entries[0].Base != p.Base || entries[len(entries)-1].Last != p.Last {
		return nil, fmt.Errorf("read page %s: %w: %d entries, manifest says %d", p.Key, ErrCorrupt, len(entries), p.Entries)
	}
	return entries, nil
}

// ReadIndex reads the index object of an entry, and checks that it belongs to the entry.
func ReadIndex(ctx context.Context, store objstore.Store, e *Entry) (*Index, error) {
	body, err := store.Get(ctx, e.Index, 0, -1)
	if err != nil {
		return nil, fmt.Errorf("read index: %w", err)
	}
	return DecodeIndexOf(e, body)
}

// DecodeIndexOf decodes an index object, and checks that it belongs to the entry.
func DecodeIndexOf(e *Entry, body []byte) (*Index, error) {
	x, err := DecodeIndex(body)
	if err != nil {
		return nil, fmt.Errorf("read index %s: %w", e.Index, err)
	}
	if x.Base != e.Base || x.Next != e.Next() || x.Length != e.Length {
		return nil, fmt.Errorf("read index %s: %w: it covers %d to %d in %d bytes, the manifest says %d to %d in %d",
			e.Index, ErrCorrupt, x.Base, x.Next, x.Length, e.Base, e.Next(), e.Length)
	}
	return x, nil
}
