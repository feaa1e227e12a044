package restore

import (
	"context"
	"fmt"
	"math"
	"strings"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// Never is what Quiet returns for an incarnation in which no broker has written.
const Never = time.Duration(math.MaxInt64)

// Quiet is how long ago the brokers of an incarnation wrote last, by the store's clock. A running
// broker stores a tail object every ten seconds at least. If they never wrote, it is Never.
func Quiet(ctx context.Context, store objstore.Store, l manifest.Layout) (time.Duration, error) {
	now, err := store.Now(ctx)
	if err != nil {
		return 0, err
	}
	var newest time.Time
	for _, prefix := range []string{l.SeriesPrefix(), l.TailsPrefix()} {
		for after := ""; ; {
			page, err := store.List(ctx, prefix, after, 0)
			if err != nil {
				return 0, fmt.Errorf("look when the cluster wrote last: %w", err)
			}
			for _, o := range page.Objects {
				after = o.Key
				if o.LastModified.After(newest) {
					newest = o.LastModified
				}
			}
			if !page.More || len(page.Objects) == 0 {
				break
			}
			if after, err = pastRetired(ctx, store, l, after); err != nil {
				return 0, fmt.Errorf("look when the cluster wrote last: %w", err)
			}
		}
	}
	if newest.IsZero() {
		return Never, nil
	}
	return max(now.Sub(newest), 0), nil
}

// pastRetired returns the key after which a listing continues that has come to a key. It skips the
// retired tail objects that an immutable bucket keeps. Their tail manifest is newer than they are.
func pastRetired(ctx context.Context, store objstore.Store, l manifest.Layout, key string) (string, error) {
	name, rest, _ := strings.Cut(strings.TrimPrefix(key, l.TailsPrefix()), "/")
	if s, err := manifest.ParseSeries(name); err == nil && !strings.Contains(rest, "/") {
		from, err := manifest.TailsFrom(ctx, store, l, s)
		return max(key, l.Tail(s, max(from, 1)-1)), err
	}
	return key, nil
}
