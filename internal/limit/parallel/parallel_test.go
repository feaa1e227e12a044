package parallel

import (
	"context"
	"errors"
	"sync"
	"testing"

	"tidewater/internal/guard"
)

// An interrupted run fails, even if each call that was made has succeeded.
func TestAtMostFailsIfCallsAreLeftOut(t *testing.T) {
	const limit = 64
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var all sync.WaitGroup
	all.Add(limit)
	err := AtMost(limit)(ctx, 2*limit, func(context.Context, int) error {
		all.Done() // panics if a further call is made
		all.Wait()
		cancel()
		return nil
	})
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want context.Canceled", err)
	}
}

func TestPanicReachesTheCaller(t *testing.T) {
	err := guard.Call(func() error {
		_ = AtMost(2)(t.Context(), 4, func(ctx context.Context, i int) error {
			if i == 1 {
				panic("bad input")
			}
			<-ctx.Done()
			return nil
		})
		return nil
	})
	if panicked, ok := errors.AsType[*guard.PanicError](err); !ok || panicked.Value != "bad input" {
		t.Errorf("got %v", err)
	}
}
