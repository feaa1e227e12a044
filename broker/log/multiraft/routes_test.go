package multiraft

import (
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/disk"
)

func TestGroupsOfAllUsersDoNotWaitForOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		h := openHost(t, disk.NewMem(0), func(c *Config) { c.Shards = 1 })
		for i, gc := range []GroupConfig{{}, {Essential: true}, {CopiesFirst: true}} {
			gc.ID, gc.Replica, gc.StateMachine = groupID(i), 1, newSafeTape()
			if err := h.Start(gc); err != nil {
				t.Fatal(err)
			}
		}
		began, ran := time.Now(), make(chan time.Duration, 3)
		for i, takes := range []time.Duration{time.Minute, 0, 0} {
			if err := h.Do(groupID(i), func(*Group) { time.Sleep(takes); ran <- time.Since(began) }); err != nil {
				t.Fatal(err)
			}
		}
		if first, second := <-ran, <-ran; first+second != 0 {
			t.Errorf("the tasks of the controller and a coordinator ran after %v and %v", first, second)
		}
	})
}

// All brokers restart. Only the preferred replicas lead, so no leader has to move.
func TestPreferredReplicasLeadAfterARestart(t *testing.T) {
	const groups = 12
	c := newCluster(t, 1, groups, Fault{})
	c.calm = true
	c.order = func(g int) []uint64 { return []uint64{uint64(g%3 + 1), uint64((g+1)%3 + 1), uint64((g+2)%3 + 1)} }
	n := &farNet{cluster: c}
	for range 4 * electionTicks {
		n.beat()
	}
	for _, m := range c.members {
		m.cut()
	}
	for range 6 * electionTicks {
		n.beat()
	}
	for g := range groups {
		if m := c.members[g%3]; !m.shows(g) {
			t.Errorf("group %d: its preferred replica is %+v", g, m.tape[g].lead)
		}
	}
}
