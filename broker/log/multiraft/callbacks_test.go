package multiraft

import (
	"errors"
	"slices"
	"testing"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/internal/disk"
)

// OnLead reports every change of leadership, when the machine knows it already. The last call says
// that the replica does not lead any more. In a group of one, the machine only gets Stopped then.
func TestOnLeadFollowsTheMachine(t *testing.T) {
	n := newNode(t, disk.NewMem(0), nil)
	m := &tape{}
	var leads []Leadership
	err := n.Start(GroupConfig{ID: groupID(1), Replica: 1, StateMachine: m, OnLead: func(l Leadership) {
		if m.stopped == nil && m.lead != l {
			t.Errorf("reported %+v, the machine has %+v", l, m.lead)
		}
		leads = append(leads, l)
	}})
	if err != nil {
		t.Fatal(err)
	}
	rest(n)
	if len(leads) == 0 || !leads[len(leads)-1].Ready {
		t.Fatalf("the replica leads, reported was %+v", leads)
	}
	leads = nil
	if err := n.Remove(groupID(1)); err != nil {
		t.Fatal(err)
	}
	if m.stopped == nil || len(leads) != 1 || leads[0].Leading || leads[0].Ready || leads[0].Leader != -1 {
		t.Errorf("the replica stopped with %v, reported was %+v", m.stopped, leads)
	}
}

// A disk that fails is reported once, by the first call that fails: a flush, or the work that the
// journal does while nothing waits. Without clients there may be no flush for a long time.
func TestOnDeadReportsTheDiskOnce(t *testing.T) {
	for _, idle := range []bool{false, true} {
		faulty := disk.NewFault(disk.NewMem(0))
		var dead []error
		flushes := 0
		n := newNode(t, faulty, func(c *Config) {
			c.OnDead = func(err error) { dead = append(dead, err) }
			c.OnFlush = func(time.Duration) { flushes++ }
		})
		startOne(t, n, 1)
		rest(n)
		if flushes == 0 || int64(flushes) != n.Stats().Flushes || len(dead) > 0 {
			t.Fatalf("%d flushes of %d were reported, and %v", flushes, n.Stats().Flushes, dead)
		}
		faulty.Add(disk.Rule{When: func(c disk.Call) bool {
			return slices.Contains([]disk.Op{disk.OpWrite, disk.OpSync}, c.Op)
		}, Err: errors.New("medium error")})
		if idle {
			for n.writer.prepare() {
			}
			if len(dead) != 1 {
				t.Errorf("reported before a flush: %v", dead)
			}
		}
		if _, err := propose(t, n, 1, "lost"); err != nil {
			t.Fatal(err)
		}
		rest(n)
		if len(dead) != 1 || !errors.Is(dead[0], journal.ErrDead) {
			t.Errorf("idle %t: reported %v", idle, dead)
		}
	}
}
