package fair

import (
	"testing"
	"time"
)

func TestThrottleDelaysOnlyBusyClientsOfACongestedLoop(t *testing.T) {
	const burst = 50 * time.Millisecond
	for name, c := range map[string]struct {
		congested, calm time.Duration
		want            time.Duration // of the busy client's step 1,000
	}{
		"one slow moment":    {congested: halveEvery},
		"lasting congestion": {congested: time.Minute, want: 4*time.Second - burst},
		"recovering":         {congested: time.Minute, calm: 4 * time.Second, want: time.Second - burst},
		"recovered":          {congested: time.Minute, calm: 16 * time.Second},
	} {
		throttle := Throttle{RateMin: 250, RateMax: 64_000, Burst: burst}
		now := time.Unix(1e9, 0)
		for range c.congested / halveEvery {
			now = now.Add(halveEvery)
			throttle.Congested(now, now)
			throttle.Congested(now, now) // a second loop
		}
		now = now.Add(c.calm)
		var busy time.Duration
		for range 1000 {
			busy = throttle.Take(now, Client{User: "eve"}.Owner(), 1)
		}
		if other := throttle.Take(now, Client{User: "bob"}.Owner(), 1); busy != c.want || other != 0 {
			t.Errorf("%s: the busy client waits %v, and the other one %v; want %v and 0", name, busy, other, c.want)
		}
	}
}
