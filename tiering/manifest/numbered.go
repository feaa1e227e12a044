package manifest

import (
	"bytes"
	"context"
	"errors"
	"fmt"

	"tidewater/internal/objstore"
)

var (
	// ErrFenced means that a newer leader or incarnation has taken over. The caller must stop writing
	// and must not delete anything.
	ErrFenced = errors.New("a newer writer owns this part of the bucket")
	// ErrConflict means that a writer with the same or an older epoch wrote the next manifest first,
	// or that an earlier write of this Writer succeeded after all. The Writer has loaded the newest
	// manifest, and the caller must redo its change on that.
	ErrConflict = errors.New("another manifest was written first")
)

// Newest returns the highest number among the numbered objects under a prefix, or 0 if there is
// none. It skips the numbers below after.
func Newest(ctx context.Context, store objstore.Store, prefix string, after uint64) (uint64, error) {
	found := uint64(0)
	key := ""
	if after > 0 {
		key = prefix + number(after-1)
	}
	for {
		page, err := store.List(ctx, prefix, key, 0)
		if err != nil {
			return 0, fmt.Errorf("list %s: %w", prefix, err)
		}
		for _, o := range page.Objects {
			if n, ok := parseNumber(o.Key); ok && o.Key == prefix+number(n) {
				found = max(found, n)
			}
			key = o.Key
		}
		if !page.More || len(page.Objects) == 0 {
			return found, nil
		}
		// Only a bucket that refuses deletes has more than a page of them.
		near, err := objstore.SkipAhead(ctx, store, prefix, func(n uint64) string { return prefix + number(n) }, found)
		if err != nil {
			return 0, fmt.Errorf("list %s: %w", prefix, err)
		}
		key = max(key, prefix+number(near))
	}
}

// Numbers returns the numbers under a prefix that are at least from, in ascending order.
func Numbers(ctx context.Context, store objstore.Store, prefix string, from uint64) ([]uint64, error) {
	var out []uint64
	if err := eachNumbered(ctx, store, prefix, from, func(n uint64, _ objstore.Info) { out = append(out, n) }); err != nil {
		return nil, err
	}
	return out, nil
}

// eachNumbered visits the objects whose numbers Numbers returns.
func eachNumbered(ctx context.Context, store objstore.Store, prefix string, from uint64, visit func(uint64, objstore.Info)) error {
	key := ""
	if from > 0 {
		key = prefix + number(from-1)
	}
	for {
		page, err := store.List(ctx, prefix, key, 0)
		if err != nil {
			return fmt.Errorf("list %s: %w", prefix, err)
		}
		for _, o := range page.Objects {
			if n, ok := parseNumber(o.Key); ok && o.Key == prefix+number(n) {
				visit(n, o)
			}
			key = o.Key
		}
		if !page.More || len(page.Objects) == 0 {
			return nil
		}
	}
}

// Create stores body under key unless the key exists. found is true if the key holds different
// bytes. Identical bytes count as success, because an earlier attempt of the caller wrote them.
func Create(ctx context.Context, store objstore.Store, key string, body []byte) (found bool, err error) {
	err = store.PutIfAbsent(ctx, key, body)
	if !errors.Is(err, objstore.ErrExists) {
		return false, err
	}
	there, err := store.Get(ctx, key, 0, -1)
	if err != nil {
		return false, fmt.Errorf("read back %s: %w", key, err)
	}
	return !bytes.Equal(there, body), nil
}

// TakeIncarnation claims the cluster's next incarnation by creating its Root. writer must be unique
// to this call. Only cluster creation, restore, promote and mount call it.
func TakeIncarnation(ctx context.Context, store objstore.Store, l Layout, parent uint32, reason Reason, writer string) (Layout, error) {
	const racesMax = 16
	now, err := store.Now(ctx)
	if err != nil {
		return l, fmt.Errorf("take incarnation: %w", err)
	}
	newest, err := NewestIncarnation(ctx, store, l)
	if err != nil {
		return l, err
	}
	for n := newest + 1; n <= newest+racesMax; n++ {
		l = l.At(n)
		r := Root{Header: l.Header(), Parent: parent, Reason: reason, Writer: writer, Created: now.UnixMilli()}
		found, err := Create(ctx, store, l.Root(n), r.AppendTo(nil))
		if err != nil {
			return l, fmt.Errorf("take incarnation %d: %w", n, err)
		}
		if !found {
			return l, nil
		}
	}
	return l, fmt.Errorf("take incarnation: %w: lost %d races", ErrConflict, racesMax)
}

// NewestIncarnation returns the highest claimed incarnation, or 0 if the cluster is not in the
// bucket.
func NewestIncarnation(ctx context.Context, store objstore.Store, l Layout) (uint32, error) {
	found, after := uint32(0), ""
	for {
		page, err := store.List(ctx, l.RootPrefix(), after, 0)
		if err != nil {
			return 0, fmt.Errorf("list incarnations: %w", err)
		}
		for _, o := range page.Objects {
			var n uint32
			if _, err := fmt.Sscanf(o.Key[len(l.RootPrefix()):], "%08d", &n); err == nil && l.Root(n) == o.Key {
				found = max(found, n)
			}
			after = o.Key
		}
		if !page.More || len(page.Objects) == 0 {
			return found, nil
		}
	}
}

// CheckRoot returns ErrFenced if a newer incarnation exists. Roots are never deleted, so it only
// needs to read the key of the next one. A response without a root's magic, such as a proxy's error
// page, returns ErrCorrupt and does not fence the caller.
func CheckRoot(ctx context.Context, store objstore.Store, l Layout) error {
	key := l.Root(l.Incarnation + 1)
	begin, err := store.Get(ctx, key, 0, int64(len(magicRoot)))
	switch {
	case errors.Is(err, objstore.ErrNotFound):
		return nil
	case err != nil:
		return fmt.Errorf("read root: %w", err)
	case string(begin) != magicRoot:
		return fmt.Errorf("read root %s: %w: it begins with %q", key, ErrCorrupt, begin)
	}
	return fmt.Errorf("%w: incarnation %d of cluster %s was taken, this is %d", ErrFenced, l.Incarnation+1, ClusterName(l.ClusterID), l.Incarnation)
}

// ClaimSeries claims a boot number for a broker's tail objects. The number is at least atLeast and
// higher than all of the node's claims in the bucket, so a broker that lost its boot counter does
// not reuse one. writer must be unique to this process.
func ClaimSeries(ctx context.Context, store objstore.Store, l Layout, node int32, atLeast uint32, writer string) (Series, error) {
	const triesMax = 4096
	s := Series{Node: node, Boot: max(atLeast, 1)}
	taken, err := ListSeries(ctx, store, l)
	if err != nil {
		return s, err
	}
	for _, t := range taken {
		if t.Node == node {
			s.Boot = max(s.Boot, t.Boot+1)
		}
	}
	for range triesMax {
		found, err := Create(ctx, store, l.SeriesKey(s), AppendSeries(nil, l.Header(), s, writer))
		if err != nil {
			return s, fmt.Errorf("claim series %s: %w", s, err)
		}
		if !found {
			return s, nil
		}
		s.Boot++
	}
	return s, fmt.Errorf("claim series of node %d: boots %d to %d are all taken", node, atLeast, s.Boot)
}

// AppendSeries encodes the claim of a series. Readers need only its key.
func AppendSeries(b []byte, h Header, s Series, writer string) []byte {
	start := len(b)
	e := &encoder{b: appendHeader(b, magicSeries, h)}
	e.u32(uint32(s.Node))
	e.u32(s.Boot)
	e.str(writer)
	return sealFrom(e.b, start)
}

// ListSeries returns every series that is claimed and not yet retired, in key order.
func ListSeries(ctx context.Context, store objstore.Store, l Layout) ([]Series, error) {
	var out []Series
	after := ""
	for {
		page, err := store.List(ctx, l.SeriesPrefix(), after, 0)
		if err != nil {
			return nil, fmt.Errorf("list series: %w", err)
		}
		for _, o := range page.Objects {
			if s, err := ParseSeries(o.Key[len(l.SeriesPrefix()):]); err == nil {
				out = append(out, s)
			}
			after = o.Key
		}
		if !page.More || len(page.Objects) == 0 {
			return out, nil
		}
	}
}
