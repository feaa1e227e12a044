// Package parallel makes a bounded number of calls at the same time. Packages that start no
// goroutine of their own take a Func from their caller.
package parallel

import (
	"cmp"
	"context"

	"golang.org/x/sync/errgroup"

	"tidewater/internal/guard"
)

// Func calls do for the numbers from 0 to n, exclusive, several at a time. It returns when all
// calls have ended: with nil only if each was made and has succeeded.
type Func func(ctx context.Context, n int, do func(ctx context.Context, i int) error) error

// AtMost returns a Func that has at most limit calls under way. A panic in a call cancels the
// others, and continues in the caller's goroutine when they have ended.
func AtMost(limit int) Func {
	return func(ctx context.Context, n int, do func(ctx context.Context, i int) error) error {
		var panics guard.Group
		defer panics.Wait()
		g, ctx := errgroup.WithContext(ctx)
		g.SetLimit(limit)
		for i := range n {
			g.Go(func() error {
				// A call that is left out is an error, so that interrupted work never looks complete.
				if err := ctx.Err(); err != nil {
					return err
				}
				var err error
				panicked := panics.Run(func() { err = do(ctx, i) })
				return cmp.Or(panicked, err)
			})
		}
		return g.Wait()
	}
}

// Run calls f. A nil Func makes the calls in order, in the caller's goroutine.
func (f Func) Run(ctx context.Context, n int, do func(ctx context.Context, i int) error) error {
	if f != nil {
		return f(ctx, n, do)
	}
	for i := range n {
		if err := do(ctx, i); err != nil {
			return err
		}
	}
	return nil
}
