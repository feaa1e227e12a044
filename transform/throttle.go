package transform

import (
	"context"
	"errors"
	"sync"
	"time"

	"tidewater/internal/loop"
	"tidewater/security/auth"
)

const (
	// pauseFactor is the pause that pays for one unit of throttled CPU time.
	pauseFactor = 9
	// yieldLookEvery is how often paused code checks whether it has to end, and what its share is.
	yieldLookEvery = 100 * time.Millisecond
)

// errYielded ends slow code whose process another transform has waited for too long.
var errYielded = errors.New("the code is slow, and other transforms needed its process: look for an endless loop, or raise the brokers' memory")

// errHurry ends the pause of code that keeps its process although another transform waits for it.
var errHurry = errors.New("finish at full speed")

// throttle limits all slow code of one user to about a tenth of a core (guest.Host.Throttle), in
// equal shares. Many endless loops then cost as little as one, and do not delay other users.
type throttle struct {
	mu     sync.Mutex
	paused map[auth.Principal]int // the processes of each user that are in a pause
}

// pause waits until a process has paid for CPU time that it has just used. It ends early with the
// error of yield, or with nil for errHurry.
func (t *throttle) pause(ctx context.Context, user auth.Principal, used time.Duration, yield func() error) error {
	t.count(user, 1)
	defer t.count(user, -1)
	for unpaid := pauseFactor * used; unpaid > 0; {
		if err := yield(); errors.Is(err, errHurry) {
			return nil
		} else if err != nil {
			return err
		}
		// Processes that pause at the same time share what that time pays for.
		sharing := time.Duration(t.count(user, 0))
		part := min(unpaid, yieldLookEvery/sharing)
		if err := loop.Sleep(ctx, part*sharing); err != nil {
			return err
		}
		unpaid -= part
	}
	return nil
}

// count changes how many processes of a user are in a pause, and returns the new number.
func (t *throttle) count(user auth.Principal, by int) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.paused == nil {
		t.paused = map[auth.Principal]int{}
	}
	if t.paused[user] += by; t.paused[user] == 0 {
		delete(t.paused, user)
	}
	return t.paused[user]
}
