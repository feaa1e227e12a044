// Package loop has the helpers that most background loops need: a step at fixed intervals, a step
// that is retried, a pause, and a wake-up that never blocks the caller.
package loop

import (
	"context"
	"time"
)

// Every calls step after each pause until the context ends. Its error is always nil, so that a
// loop can return it.
func Every(ctx context.Context, pause time.Duration, step func()) error {
	tick := time.NewTicker(pause)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-tick.C:
			step()
		}
	}
}

// Wake puts a token into a channel with room for one. If one is there already, the loop that reads
// the channel will look again anyway.
func Wake(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// Sleep waits for a time. It returns the context's error if that ends first.
func Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}
