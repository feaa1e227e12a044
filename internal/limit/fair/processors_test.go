package fair

import (
	"context"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// A user has 500 busy goroutines. Without turns, each of them makes a step for each step of another
// user. The test counts steps, so the speed of the machine does not matter.
func TestBusyClientLeavesProcessorsToOthers(t *testing.T) {
	const busy, own = 500, 20
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	p := NewProcessors(New(Config{Max: 1}))
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	defer all.Wait()
	defer cancel()
	var steps atomic.Int64
	for range busy {
		all.Go(func() {
			for p.Admit(ctx, Client{User: "eve"}); ctx.Err() == nil; p.Admit(ctx, Client{User: "eve"}) {
				for begin := time.Now(); time.Since(begin) < 2*time.Millisecond; {
				}
				steps.Add(1)
				runtime.Gosched()
			}
		})
	}
	for range own {
		p.Admit(ctx, Client{User: "alice"})
		runtime.Gosched()
	}
	if n := steps.Load(); n > busy*own/5 {
		t.Errorf("the busy user made %d steps while the other made %d", n, own)
	}
}

func TestSlowProbeCountsAfterItHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for waited, want := range map[time.Duration]bool{congestedAfter - 1: false, congestedAfter: true} {
			p := NewProcessors(New(Config{Max: 1}))
			if p.endProbe(p.now() - int64(waited)); p.congested() != want {
				t.Errorf("after a wait of %v, congested is not %v", waited, want)
			}
		}
	})
}

func TestLongRoundsDelayOnlyUsersWithManyConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, tt := range []struct {
			user             string
			connections      int64
			longRounds, want int
		}{{"eve", 1e6, 0, 1}, {"eve", 1e6, 3, 4}, {"eve", 1e6, 100, roundsMax}, {"bob", fewConnections, 100, 1}, {"", 1e6, 100, 1}} {
			p, c, held, rounds := NewProcessors(New(Config{Max: 1})), Client{User: tt.user}, new(Share), 0
			p.connections.Join(held, c)
			held.Add(tt.connections)
			p.endProbe(-int64(congestedAfter))
			p.yield = func() {
				if rounds++; rounds <= tt.longRounds {
					<-time.After(longRound)
				}
			}
			if p.Admit(t.Context(), c); rounds != tt.want {
				t.Errorf("%+v: the turn took %d rounds", tt, rounds)
			}
		}
	})
}

// Rounds of 50 ms are no congestion, except while a shared load is long and makes progress.
func TestLongSharedLoadMakesTurnsLong(t *testing.T) {
	defer urgentUntil.Store(nil)
	synctest.Test(t, func(t *testing.T) {
		const round = 50 * time.Millisecond
		rounds := func(connections int64) (n int) {
			p, c, held := NewProcessors(New(Config{Max: 1})), Client{User: "eve"}, new(Share)
			p.connections.Join(held, c)
			held.Add(connections * p.turns.perClient)
			p.endProbe(-int64(round))
			p.yield = func() { n++; <-time.After(round) }
			p.Admit(t.Context(), c)
			return n
		}
		var load SharedLoad
		load.Next()
		<-time.After(urgentAfter - 1)
		if load.Next(); rounds(2) != 0 {
			t.Error("a short load has delayed a client")
		}
		<-time.After(1)
		if load.Next(); rounds(1) != 1 || rounds(2) != roundsMax {
			t.Error("a long load must give long turns to a user with more connections than processors, and only to that one")
		}
		if <-time.After(urgentLasts); rounds(2) != 0 {
			t.Error("a load without progress has delayed a client")
		}
	})
}

func TestOnlyLongStepsAskAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for each, want := range map[time.Duration]int{0: 0, sliceMax / itemsPerCheck: 99} {
			var step LongStep
			asked := 0
			for range 100 * itemsPerCheck {
				step.Next(Client{}, func() { asked++ })
				time.Sleep(each)
			}
			if asked != want {
				t.Errorf("with %s for each item, it asked %d times, want %d", each, asked, want)
			}
		}
	})
}

// Thousands of steps can begin at once, so each must ask after its first few slow items.
func TestSlowItemsAskEarly(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var step LongStep
		asked := false
		for range 5 {
			step.Next(Client{}, func() { asked = true })
			time.Sleep(sliceMax)
		}
		if !asked {
			t.Error("five slow items have not asked")
		}
	})
}
