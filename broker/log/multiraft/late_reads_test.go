package multiraft

import (
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"tidewater/internal/disk"
)

// slowHosts are three brokers whose messages wait, as they do for overloaded loops. Messages from
// and to the broker dark are lost.
type slowHosts struct {
	*hosts
	delay     atomic.Int64
	dark      atomic.Int32
	pingsLate atomic.Bool // the heartbeats between the brokers
}

// Send implements Transport.
func (s *slowHosts) Send(messages []Message) {
	dark := s.dark.Load()
	kept := slices.DeleteFunc(slices.Clone(messages), func(m Message) bool { return m.Node == dark || int32(m.From) == dark })
	time.AfterFunc(time.Duration(s.delay.Load()), func() { s.hosts.Send(kept) })
}

// startSlowHosts starts one group. ready gets the brokers of its later leaders.
func startSlowHosts(t *testing.T) (s *slowHosts, leader *Host, ready chan int32) {
	s = &slowHosts{hosts: &hosts{all: map[int32]*Host{}}}
	for node := int32(1); node <= 3; node++ {
		one := openHost(t, disk.NewMem(0), func(c *Config) {
			c.Node, c.Transport, c.TickEvery = node, s, TickEveryDefault
			c.Answers = func(int32, time.Duration) bool { return !s.pingsLate.Load() }
		})
		s.all[node] = one
		for other := int32(1); other <= 3; other++ {
			if other != node {
				one.PeerUp(other, 1)
			}
		}
	}
	ready = startThree(t, s.hosts, 1)[0][1].ready
	return s, s.get(<-ready), ready
}

// overload keeps the group busy, and raises the round trip to 1.4 s, which no lease covers.
func overload(t *testing.T) (s *slowHosts, leader *Host, ready chan int32) {
	s, leader, ready = startSlowHosts(t)
	for range 140 {
		s.delay.Add(int64(5 * time.Millisecond))
		_ = leader.Do(groupID(0), func(g *Group) { _, _ = g.Propose([]byte("busy")) })
		time.Sleep(100 * time.Millisecond)
	}
	if !leader.Unconfirmed(groupID(0)) {
		t.Fatal("the lease still covers the round trip")
	}
	return s, leader, ready
}

// A reader that arrives without a lease is served after one round trip, and not before.
func TestLateAnswersConfirmEarlierReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, leader, _ := overload(t)
		arrived := time.Now()
		if leader.AwaitMajority(t.Context(), groupID(0), arrived, 0) {
			t.Error("old answers confirm a new read")
		}
		if !leader.AwaitMajority(t.Context(), groupID(0), arrived, time.Minute) {
			t.Error("the late answers confirm nothing")
		}
		if took := time.Since(arrived); took < 1400*time.Millisecond || took > 2*time.Second {
			t.Errorf("the read has waited %v, want about a round trip of 1.4 s", took)
		}
		if !leader.AwaitMajority(t.Context(), groupID(0), arrived, 0) {
			t.Error("the next step of the same read has to wait again")
		}
	})
}

// The leader is disconnected while answers are on their way to it. They confirm no later read, and
// the reader waits only until the leader steps down.
func TestCutOffLeaderConfirmsNoLaterRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, old, ready := overload(t)
		s.dark.Store(old.cfg.Node)
		time.Sleep(time.Millisecond)
		s.delay.Store(0)
		arrived := time.Now()
		if old.AwaitMajority(t.Context(), groupID(0), arrived, time.Minute) {
			t.Error("a leader without a majority confirms a read")
		}
		if took := time.Since(arrived); took > 5*time.Second {
			t.Errorf("the reader has waited %v for a leader without a majority", took)
		}
		if next := s.get(<-ready); !next.AwaitMajority(t.Context(), groupID(0), time.Now(), time.Second) {
			t.Error("the next leader confirms no read")
		}
	})
}

// A quiesced leader sends no heartbeats. Its reader waits only until the brokers answer again.
func TestReaderOfQuiescedLeaderWaitsForTheBrokers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, leader, _ := startSlowHosts(t)
		time.Sleep(3 * quiesceTicks * TickEveryDefault)
		if s.pingsLate.Store(true); !leader.Unconfirmed(groupID(0)) {
			t.Fatal("the leader does not depend on the brokers")
		}
		time.AfterFunc(100*time.Millisecond, func() { s.pingsLate.Store(false) })
		arrived := time.Now()
		confirmed := leader.AwaitMajority(t.Context(), groupID(0), arrived, time.Minute)
		if took := time.Since(arrived); !confirmed || took < 100*time.Millisecond || took > 120*time.Millisecond {
			t.Errorf("confirmed: %t after %v, want true after 100 ms", confirmed, took)
		}
	})
}
