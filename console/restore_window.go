package console

import (
	"context"
	"sync"
	"time"
)

// oldestPointFor is how long the console uses the time of the oldest restore point. Finding it
// costs a request to the bucket.
const oldestPointFor = time.Minute

// RestoreWindowOf returns a Cluster.RestoreWindow. oldest asks the bucket for the time of the
// oldest restore point, in milliseconds since 1970.
func RestoreWindowOf(length time.Duration, oldest func(context.Context) (int64, error)) func(context.Context) RestoreWindow {
	var (
		mu    sync.Mutex
		known = RestoreWindow{Length: length}
		asked time.Time
	)
	return func(ctx context.Context) RestoreWindow {
		mu.Lock()
		w, due := known, time.Since(asked) >= oldestPointFor
		if due {
			asked = time.Now() // other pages use the last answer meanwhile
		}
		mu.Unlock()
		if !due {
			return w
		}
		if ms, err := oldest(ctx); err == nil && ms > 0 {
			w.Oldest = time.UnixMilli(ms)
			mu.Lock()
			defer mu.Unlock()
			known = w
		}
		return w
	}
}
