package multiraft

import (
	"testing"
	"time"

	"tidewater/internal/limit/fair"
)

func TestThrottleDelaysOnlyBusyClientsOfACongestedLoop(t *testing.T) {
	for name, c := range map[string]struct {
		congested, calm time.Duration
		want            time.Duration // of the busy client's step 1,000
	}{
		"one slow moment":    {congested: halveEvery},
		"lasting congestion": {congested: time.Minute, want: 4*time.Second - throttleBurst},
		"recovering":         {congested: time.Minute, calm: 4 * time.Second, want: time.Second - throttleBurst},
		"recovered":          {congested: time.Minute, calm: 16 * time.Second},
	} {
		var throttle clientThrottle
		now := time.Unix(1e9, 0)
		for range c.congested / halveEvery {
			now = now.Add(halveEvery)
			throttle.congested(now, now)
			throttle.congested(now, now) // a second loop
		}
		now = now.Add(c.calm)
		var busy time.Duration
		for range 1000 {
			busy = throttle.take(now, fair.Client{User: "eve"}.Owner())
		}
		if other := throttle.take(now, fair.Client{User: "bob"}.Owner()); busy != c.want || other != 0 {
			t.Errorf("%s: the busy client waits %v, and the other one %v; want %v and 0", name, busy, other, c.want)
		}
	}
}
