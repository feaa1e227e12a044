package loop

import (
	"context"
	"time"
)

// outagePauseMax is the longest pause during an outage.
const outagePauseMax = 15 * time.Second

// Retry is a loop whose step can fail. After each failure it pauses twice as long, up to two
// seconds or twice Every.
type Retry struct {
	Every time.Duration // the pause after a step that succeeds
	Step  func(context.Context) error
	// Wake ends a pause early, unless that follows a failure. It may be nil.
	Wake <-chan struct{}
	// Outage reports whether an error keeps the step from doing any of its work. Then the pause grows
	// up to outagePauseMax.
	Outage func(error) bool
	// Failed gets each error, and the pause that follows it.
	Failed func(err error, pause time.Duration)
}

// Run calls Step at once and after each pause, until the context ends. Its error is always nil, as
// that of Every.
func (r Retry) Run(ctx context.Context) error {
	pause, wake := r.Every, r.Wake
	timer := time.NewTimer(0)
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-timer.C:
		case <-wake:
		}
		switch err := r.Step(ctx); {
		case err == nil:
			pause, wake = r.Every, r.Wake
		case ctx.Err() != nil:
			return nil
		default:
			longest := max(2*r.Every, 2*time.Second)
			if r.Outage(err) {
				longest = outagePauseMax
			}
			pause, wake = min(max(pause, 100*time.Millisecond)*2, longest), nil
			r.Failed(err, pause)
		}
		timer.Reset(pause)
	}
}
