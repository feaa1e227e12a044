package objstore

import (
	"context"
	"sync/atomic"
)

type retriesKey struct{}

// CountRetries returns a context for one call of a Store. The call adds 1 to n for each request
// that it repeats.
func CountRetries(ctx context.Context, n *atomic.Int64) context.Context {
	return context.WithValue(ctx, retriesKey{}, n)
}

func noteRetry(ctx context.Context) {
	if n, ok := ctx.Value(retriesKey{}).(*atomic.Int64); ok {
		n.Add(1)
	}
}
