package objstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"
)

// ErrDeleteRefused means that the credentials are valid but may not delete. That is the normal
// state of an immutable bucket: the caller leaves the object where it is and continues. It wraps
// ErrDenied.
var ErrDeleteRefused = fmt.Errorf("%w: deletes are not allowed", ErrDenied)

// RefusedPause is how long deletes, and work that only prepares them, wait after a refusal.
const RefusedPause = time.Hour

// DeleteIfAllowed is Delete for callers that need not know whether the objects are gone: a refusal
// is no error.
func DeleteIfAllowed(ctx context.Context, s Store, keys ...string) error {
	if err := s.Delete(ctx, keys...); !errors.Is(err, ErrDeleteRefused) {
		return err
	}
	return nil
}

// DeleteGate wraps a Store and remembers a refused delete. For RefusedPause it returns
// ErrDeleteRefused without a request, so that an immutable bucket's audit log is not full of
// denials. Afterwards it tries again, because the rights may have changed.
type DeleteGate struct {
	Store
	// Clock is this machine's.
	Clock func() time.Time
	// Changed is called at the first refusal, with its error, and with nil when deletes work again.
	Changed func(refusal error)

	refused atomic.Int64

	mu        sync.Mutex
	refusal   error // nil while deletes work
	refusedAt time.Time
}

// Delete implements Store.
func (g *DeleteGate) Delete(ctx context.Context, keys ...string) error {
	return g.delete(ctx, g.Store, keys)
}

// Refused returns how many calls of Delete have returned ErrDeleteRefused.
func (g *DeleteGate) Refused() int64 { return g.refused.Load() }

// Around returns another client of the gate's bucket, with its deletes behind the gate.
func (g *DeleteGate) Around(s Store) Store { return gatedStore{s, g} }

type gatedStore struct {
	Store
	gate *DeleteGate
}

// Delete implements Store.
func (g gatedStore) Delete(ctx context.Context, keys ...string) error {
	return g.gate.delete(ctx, g.Store, keys)
}

func (g *DeleteGate) delete(ctx context.Context, s Store, keys []string) error {
	if len(keys) == 0 {
		return nil
	}
	now := g.Clock()
	g.mu.Lock()
	closed := g.refusal != nil && now.Sub(g.refusedAt) < RefusedPause
	g.mu.Unlock()
	if closed {
		g.refused.Add(1)
		return fmt.Errorf("delete object %s: %w", keys[0], ErrDeleteRefused)
	}
	err := s.Delete(ctx, keys...)
	if err != nil && !errors.Is(err, ErrDeleteRefused) {
		return err // says nothing about the rights
	}
	if err != nil {
		g.refused.Add(1)
	}
	g.mu.Lock()
	changed := (g.refusal == nil) != (err == nil)
	g.refusal, g.refusedAt = err, now
	g.mu.Unlock()
	if changed {
		g.Changed(err)
	}
	return err
}

// SkipAhead finds the end of a long series of numbered objects, such as an immutable bucket keeps,
// with a number of requests that is logarithmic in its length. key returns the key of a number: the
// prefix and at least 16 digits. The result is from, or a higher number that has at least one and
// less than a page of objects above it.
func SkipAhead(ctx context.Context, s Store, prefix string, key func(uint64) string, from uint64) (uint64, error) {
	const numberMax, stepMin = 1e16 - 1, pageKeysMax / 2
	// Double the step until no object is above it, then halve it.
	for step, growing := uint64(stepMin), true; step >= stepMin; {
		page, err := s.List(ctx, prefix, key(min(from+step, numberMax)), 1)
		if err != nil {
			return 0, err
		}
		above := from+step < numberMax && len(page.Objects) > 0 && page.Objects[0].Key <= key(numberMax)
		if above {
			from += step
		}
		if growing = growing && above; growing {
			step *= 2
		} else {
			step /= 2
		}
	}
	return from, nil
}
