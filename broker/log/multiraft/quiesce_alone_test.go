package multiraft

import (
	"testing"
	"testing/cryptotest"
	"time"

	"tidewater/internal/testwait"
)

// A leader is disconnected just before or while its group quiesces. The others never hear
// about it, miss its heartbeats and elect another leader, before any broker counts as down.
// The two leaders must never both serve reads.
func TestLeaderThatRestsAloneShowsNothing(t *testing.T) {
	const downTicks = 16 // 8 heartbeats between brokers, 100 ms apart
	for seed := range uint64(8) {
		run := func(cut int) (rested int) {
			cryptotest.SetGlobalRandom(t, seed)
			c := newCluster(t, seed, 1, Fault{})
			c.lastedSince(t, 40)
			old := c.leaderOf(0)
			for tick := range 2 * quiesceTicks {
				if tick == cut {
					break
				}
				c.beat()
				if old.node.Stats().Quiesced > 0 {
					return tick
				}
			}
			for tick := range downTicks {
				c.beat(old.id)
				for _, m := range c.members {
					if m != old && m.shows(0) && old.shows(0) {
						t.Errorf("seed %d: %d ticks after the cut nodes %d and %d show what is committed", seed, tick, old.id, m.id)
						return 0
					}
				}
			}
			return 0
		}
		at := run(-1)
		if at == 0 {
			t.Fatal("the group never rests: the test tests nothing")
		}
		for before := range 4 {
			run(at - before)
		}
	}
}

// The disk of a broker stops answering while most of the groups that it leads are quiesced. If that
// lasts, other brokers must become leaders of these groups, too, although the broker processes
// nothing that would wake them.
func TestRestEndsWhereADiskStandsStill(t *testing.T) {
	const groups = 12
	h, still, moves := openStandingHosts(t)
	defer close(moves)
	machines := startThree(t, h, groups)
	led := map[[2]int][]int{} // by broker and shard
	var same []int
	lost := int32(0)
	for i := range machines {
		node := <-machines[i][1].ready
		at := [2]int{int(node), shardOf(groupID(i), 2)}
		if led[at] = append(led[at], i); len(led[at]) == 2 {
			same, lost = led[at], node
		}
	}
	for end := time.Now().Add(testwait.Max); h.get(lost).Stats().Quiesced < groups; time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			t.Fatalf("%d groups rest", h.get(lost).Stats().Quiesced)
		}
	}
	still.Store(lost)
	for _, i := range same {
		if err := h.get(lost).Do(groupID(i), func(g *Group) { _, _ = g.Propose([]byte("x")) }); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * standsAfter)
	}
	late := time.After(testwait.Max)
	for next := lost; next == lost; {
		select {
		case next = <-machines[same[1]][1].ready:
		case <-late:
			t.Fatal("nobody else leads what was at rest")
		}
	}
}
