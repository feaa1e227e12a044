package fair

import (
	"runtime"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// slowProcessors lets the rounds be slow for a second, which brings the limit to its lowest value.
func slowProcessors(t *testing.T) *Processors {
	// The limit belongs to the process, and ends long after the last slow round.
	end := func() {
		computeTime.throttle.Take(time.Now().AddDate(100, 0, 0), Owner{}, 0)
		computeTime.lastAt, computeTime.sharedAt = time.Time{}, time.Time{}
	}
	end()
	t.Cleanup(end)
	p := NewProcessors(New(Config{Max: 1}))
	for range 10 {
		time.Sleep(halveEvery)
		p.endProbe(p.now() - int64(slowRound))
	}
	return p
}

func TestSlowRoundsPauseOnlyAUserWhoComputesMuchNextToOthers(t *testing.T) {
	eve, bob := Client{User: "eve"}, Client{User: "bob"}
	for name, c := range map[string]struct {
		computes time.Duration // for each processor
		alone    bool
		want     time.Duration
	}{
		"one preempted step": {computes: 100 * time.Millisecond},
		"long steps":         {computes: time.Second, want: computePauseMax},
		"long steps alone":   {computes: time.Second, alone: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			p := slowProcessors(t)
			waits := func(who Client) time.Duration {
				began := time.Now()
				p.Admit(t.Context(), who)
				return time.Since(began)
			}
			Compute(bob, func() {})
			for i := 0; c.alone && i <= int(CalmAfter/halveEvery); i++ {
				time.Sleep(halveEvery)
				p.endProbe(p.now() - int64(slowRound))
			}
			waits(bob) // like a health check, which computes nothing
			Compute(Client{}, func() {})
			computeTime.count(eve, c.computes*time.Duration(runtime.GOMAXPROCS(0)))
			if got := waits(eve); got != c.want {
				t.Errorf("%s: the user pauses for %v, want %v", name, got, c.want)
			}
			if got := waits(bob); got != 0 {
				t.Errorf("%s: another user pauses for %v", name, got)
			}
		})
	}
}

// Calls that wait for their turn already pause, too, and keep no turn from another user meanwhile.
func TestPausedComputationsKeepNoSharedTurn(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		slowProcessors(t)
		turns, began := NewTurns(1, 1), time.Now()
		var eve sync.WaitGroup
		for range 2 {
			eve.Go(func() { turns.Compute(t.Context(), Client{User: "eve"}, func() { time.Sleep(time.Second) }) })
		}
		synctest.Wait()
		Compute(Client{User: "bob"}, func() {})
		time.Sleep(2 * time.Second)
		turns.Compute(t.Context(), Client{User: "bob"}, func() {})
		if took := time.Since(began); took != 2*time.Second {
			t.Errorf("the other user has waited for %v", took-2*time.Second)
		}
		if eve.Wait(); time.Since(began) != 2*time.Second+computePauseMax {
			t.Errorf("two steps of a second took %v, want a pause of %v between them", time.Since(began), computePauseMax)
		}
	})
}
