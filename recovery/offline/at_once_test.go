package offline

import (
	"context"
	"errors"
	"sync"
	"testing"
)

// A restore has partitionsAtOnce calls under way. If it is interrupted, it fails, even if each call
// that was made has succeeded.
func TestAtOnceFailsIfCallsAreLeftOut(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var all sync.WaitGroup
	all.Add(partitionsAtOnce)
	err := atOnce(ctx, 2*partitionsAtOnce, func(context.Context, int) error {
		all.Done() // panics if a further call is made
		all.Wait()
		cancel()
		return nil
	})
	if !errors.Is(err, context.Canceled) {
		t.Fatalf("got %v, want context.Canceled", err)
	}
}
