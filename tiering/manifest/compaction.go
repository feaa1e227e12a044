package manifest

import (
	"fmt"
	"slices"

	"tidewater/internal/record"
)

// Compaction says how far the entries of a manifest are compacted. The zero value means not at all,
// and is always safe: compaction then does its work again.
type Compaction struct {
	// CleanTo is the offset below which no key occurs twice, and no batch is transactional.
	CleanTo record.Offset
	// Tombstones and Markers (of committed transactions) are removed some time after CleanTo has
	// passed them.
	Tombstones, Markers Expiry
}

// Expiry is the progress of removing one kind of record. Those below Done are gone. Those in
// [Done, End) have waited since SinceMs, by the store's clock. The time of later ones has not
// begun.
type Expiry struct {
	Done, End record.Offset
	SinceMs   int64
}

// Waiting reports whether some offsets wait for their time.
func (e Expiry) Waiting() bool { return e.End > e.Done }

func (e *encoder) compaction(c Compaction) {
	e.i64(int64(c.CleanTo))
	for _, x := range []Expiry{c.Tombstones, c.Markers} {
		e.i64(int64(x.Done))
		e.i64(int64(x.End))
		e.i64(x.SinceMs)
	}
}

func (d *decoder) compaction() (c Compaction) {
	c.CleanTo = record.Offset(d.Int64())
	for _, x := range []*Expiry{&c.Tombstones, &c.Markers} {
		*x = Expiry{Done: record.Offset(d.Int64()), End: record.Offset(d.Int64()), SinceMs: d.Int64()}
		if x.Done < 0 || x.End < x.Done || x.End > c.CleanTo {
			d.Fail("records expire beyond what is compacted")
		}
	}
	return c
}

// Rewrite returns list with the entries old replaced by what compaction has left of them, and
// retires their objects. list is m.Entries or the entries of a page. ok is false if list does not
// have old. now is the store's time.
func (m *Manifest) Rewrite(list, old, left []Entry, now int64) (rewritten []Entry, ok bool, err error) {
	i := slices.Index(list, old[0])
	end := i + len(old)
	if i < 0 || end > len(list) || !slices.Equal(list[i:end], old) {
		return nil, false, nil
	}
	base, next := old[0].Base, old[0].Base
	for _, e := range left {
		if e.Base != next || slices.ContainsFunc(old, func(o Entry) bool { return o.Key == e.Key }) {
			return nil, false, fmt.Errorf("rewrite manifest entries: %s begins at offset %d, want a new object at %d", e.Key, e.Base, next)
		}
		next = e.Next()
	}
	if want := old[len(old)-1].Next(); next != want {
		return nil, false, fmt.Errorf("rewrite manifest entries from offset %d: the new ones end at %d, not at %d", base, next, want)
	}
	for _, e := range old {
		m.retireEntry(e, now)
	}
	return slices.Concat(list[:i], left, list[end:]), true, nil
}

// ReplacePage makes page i refer to entries with the same offsets, and retires its old object. The
// caller must store the entries under key before it writes the manifest.
func (m *Manifest) ReplacePage(i int, key string, entries []Entry, now int64) {
	m.retire(m.Pages[i].Key, now)
	m.Pages[i] = pageOf(key, entries)
}
