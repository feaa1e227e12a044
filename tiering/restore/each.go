package restore

import (
	"context"
	"sync"
)

// Each calls do for the numbers from 0 to n, exclusive, with Config.AtOnce if that is set. It
// returns the first error, after all calls have ended.
func (cfg *Config) Each(ctx context.Context, n int, do func(ctx context.Context, i int) error) error {
	return cfg.AtOnce.Run(ctx, n, do)
}

// Counter returns a function that counts one item of a step as done and calls Config.Progress.
// That function is safe for concurrent use.
func (cfg *Config) Counter(step string, all int) func() {
	var mu sync.Mutex
	done := 0
	return func() {
		mu.Lock()
		defer mu.Unlock()
		if done++; cfg.Progress != nil {
			cfg.Progress(step, done, all)
		}
	}
}
