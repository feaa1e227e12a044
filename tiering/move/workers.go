package move

import (
	"context"

	"golang.org/x/sync/errgroup"
)

// workers is an errgroup.Group with a limit. A single worker runs its work on the caller's
// goroutine. So the requests of a pass then have a fixed order, which the simulation can replay.
type workers struct {
	group  *errgroup.Group // nil for a single worker
	cancel context.CancelFunc
	err    error // the first one of the single worker
}

// newWorkers returns n workers, and a context that ends with their first error or with wait.
func newWorkers(ctx context.Context, n int) (*workers, context.Context) {
	w := &workers{}
	if n == 1 {
		ctx, w.cancel = context.WithCancel(ctx)
		return w, ctx
	}
	w.group, ctx = errgroup.WithContext(ctx)
	w.group.SetLimit(n)
	return w, ctx
}

// start waits for a free worker, and has it run work.
func (w *workers) start(work func() error) {
	if w.group != nil {
		w.group.Go(work)
	} else if err := work(); err != nil && w.err == nil {
		w.err = err
		w.cancel()
	}
}

// wait waits for all work, and returns its first error.
func (w *workers) wait() error {
	if w.group != nil {
		return w.group.Wait()
	}
	w.cancel()
	return w.err
}
