package moving

import (
	"context"
	"time"

	"tidewater/internal/loop"
)

// attendEvery is how often a broker does its part of a bucket move. Without a move, most of these
// times make no request.
const attendEvery = 500 * time.Millisecond

// RunAttending does the part of the broker name in bucket moves, until the context ends. name is
// that of BrokerName, or empty for a broker that does not write. It calls switched at first, and
// whenever the broker has left a bucket.
func (b *Buckets) RunAttending(ctx context.Context, name string, switched func()) error {
	left := func() bool { return true } // the bucket may have changed since the broker began to use it
	return loop.Every(ctx, attendEvery, func() {
		// The other loops of the bucket fail for the same reasons, and report them.
		if err := b.Attend(ctx, name); err != nil {
			b.cfg.Log.Debug("failed to check for a bucket move; retrying", "error", err)
		}
		if left() {
			_, left = b.Pin()
			switched()
		}
	})
}
