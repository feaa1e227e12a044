package offline

import (
	"context"

	"golang.org/x/sync/errgroup"
)

// partitionsAtOnce is how many partitions a restore works on at the same time. Each needs about
// eight requests in a row, and the S3 client keeps this many connections.
const partitionsAtOnce = 64

// atOnce implements restore.Config.AtOnce.
func atOnce(ctx context.Context, n int, do func(ctx context.Context, i int) error) error {
	g, ctx := errgroup.WithContext(ctx)
	g.SetLimit(partitionsAtOnce)
	for i := range n {
		g.Go(func() error {
			// A call that is left out is an error, so that an interrupted restore never looks complete.
			if err := ctx.Err(); err != nil {
				return err
			}
			return do(ctx, i)
		})
	}
	return g.Wait()
}
