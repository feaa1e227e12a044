package policies

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"tidewater/broker/cluster"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
)

func TestFewChangesOfPoliciesRunAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithCancel(t.Context())
		var running atomic.Int64
		// A round stays at its first partition, and gives up at the second.
		p := New(Config{Memory: memory.New(0, nil), Admit: func(fair.Client, int32) {
			running.Add(1)
			<-ctx.Done()
		}})
		topic := &cluster.Topic{Partitions: make([]cluster.Partition, 2)}
		change := func(user string, times int) int64 {
			for range times {
				go func() {
					if left := p.unconfirmed(fair.WithClient(ctx, fair.Client{User: user}), topic, Enforce{Partitions: []int32{0, 1}}); len(left) != 2 {
						t.Errorf("a round that gave up leaves only %v unconfirmed", left)
					}
				}()
			}
			synctest.Wait()
			return running.Load()
		}
		if eve, both := change("eve", 100), change("bob", 1); eve != roundsPerUser || both != eve+1 {
			t.Errorf("%d rounds run for one user, and %d with that of another", eve, both)
		}
		for i := range 2 * roundsMax {
			change(fmt.Sprint(i), 1)
		}
		stop()
		if synctest.Wait(); running.Load() > roundsMax || p.rounds.Used() != 0 {
			t.Errorf("%d rounds have run at once, and %d have kept their turns", running.Load(), p.rounds.Used())
		}
	})
}
