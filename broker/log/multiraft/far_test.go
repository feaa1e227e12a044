package multiraft

import (
	"fmt"
	"slices"
	"testing"
	"testing/cryptotest"
	"time"

	"go.etcd.io/raft/v3/raftpb"
)

// farNet is a network on which every message takes some ticks, and the heartbeats between the
// brokers, too.
type farNet struct {
	*cluster
	oneWay int
	far    int // only messages from and to this node take time; 0: all do
	held   int // further ticks for every message, which Config.RoundTrip does not show
	tick   int
	onWay  []farMessage
	cut    int // the tick in which a broker was disconnected, 0: none was
}

type farMessage struct {
	due int
	Message
}

func newFarNet(t *testing.T, seed uint64, oneWay int, fault Fault) *farNet {
	cryptotest.SetGlobalRandom(t, seed)
	n := &farNet{oneWay: oneWay}
	n.cluster = newCluster(t, seed, 1, fault, func(m *clusterMember) {
		m.roundTrip = func(node int32) time.Duration { return time.Duration(2*n.way(m.id, int(node))) * TickEveryDefault }
		// The brokers exchange heartbeats every two ticks.
		m.answers = func(_ int32, within time.Duration) bool {
			newest := 2*n.oneWay + 1
			if n.cut > 0 {
				newest = 2*n.oneWay + n.tick - n.cut
			}
			return time.Duration(newest)*TickEveryDefault < within
		}
	})
	n.calm = true
	return n
}

// way returns how many ticks a message from a to b takes.
func (n *farNet) way(a, b int) int {
	if n.far == 0 || a == n.far || b == n.far {
		return n.oneWay
	}
	return 0
}

// beat is one tick of every node. Messages from and to the dark nodes are lost.
func (n *farNet) beat(dark ...int) {
	n.tick++
	for _, m := range n.members {
		m.node.Tick()
		rest(m.node)
	}
	n.pack()
	for len(n.onWay) > 0 && n.onWay[0].due <= n.tick {
		msg := n.onWay[0]
		n.onWay = n.onWay[1:]
		if !slices.Contains(dark, int(msg.Node)) && !slices.Contains(dark, int(msg.From)) {
			n.members[msg.Node-1].node.Receive([]Message{msg.Message})
			rest(n.members[msg.Node-1].node)
			n.pack()
		}
	}
}

// pack puts what was sent on its way.
func (n *farNet) pack() {
	for _, msg := range n.net {
		n.onWay = append(n.onWay, farMessage{n.tick + n.held + n.way(int(msg.From), int(msg.Node)), msg})
	}
	n.net = nil
	slices.SortStableFunc(n.onWay, func(a, b farMessage) int { return a.due - b.due })
}

func (n *farNet) work(m *clusterMember) {
	_ = m.node.Do(groupID(0), func(g *Group) { _, _ = g.Propose([]byte("busy")) })
}

// lead runs until a leader serves readers.
func (n *farNet) lead(t *testing.T) *clusterMember {
	t.Helper()
	for range 200 {
		n.beat()
		for _, m := range n.members {
			if m.shows(0) {
				return m
			}
		}
	}
	t.Fatal("no leader serves readers")
	return nil
}

// Answers between brokers take up to 400 ms. Their leader serves readers all the time, with and
// without work.
func TestFarBrokersServeReaders(t *testing.T) {
	for _, oneWay := range []int{1, 2, 3, 4} {
		t.Run(fmt.Sprint(time.Duration(2*oneWay)*TickEveryDefault), func(t *testing.T) {
			n := newFarNet(t, 1, oneWay, Fault{})
			leader := n.lead(t)
			n.work(leader)
			for range 30 {
				n.beat()
			}
			for tick := range 6 * quiesceTicks {
				if tick < quiesceTicks || tick > 5*quiesceTicks {
					n.work(leader)
				}
				n.beat()
				if !leader.shows(0) {
					t.Errorf("tick %d: the leader refuses readers: %+v", tick, leader.tape[0].lead)
				}
			}
		})
	}
}

// The brokers get farther apart while a group is quiesced. Its leader notices that when it has to
// refuse a reader.
func TestLeaderAtRestNoticesFarBrokers(t *testing.T) {
	n := newFarNet(t, 1, 0, Fault{})
	leader := n.lead(t)
	for range 2 * quiesceTicks {
		n.beat()
	}
	if leader.node.Stats().Quiesced == 0 {
		t.Fatal("the group did not rest")
	}
	n.oneWay = 3
	served := 0
	for range 4 * quiesceTicks {
		n.beat()
		if served++; !leader.shows(0) {
			served = 0
		}
	}
	if served < 3*quiesceTicks {
		t.Errorf("readers were served for the last %d ticks, want at least %d", served, 3*quiesceTicks)
	}
}

// A leader is disconnected that is far from the others, which are close to each other. They notice
// that at once or by their timeouts. Once another leader serves what it committed, the old one
// serves nothing. With the planted fault it does.
func TestFarLeaderThatIsCutOffShowsNothing(t *testing.T) {
	for _, fault := range []bool{false, true} {
		stale, followed := 0, 0
		for phase := range 8 {
			for _, told := range []bool{false, true} {
				n := newFarNet(t, uint64(phase), 1+phase%4, Fault{StaleReads: fault})
				old := n.lead(t)
				n.far = old.id
				for range quiesceTicks + phase {
					n.work(old)
					n.beat()
				}
				n.cut = n.tick
				for _, m := range n.members {
					if m != old && told {
						m.node.PeerDown(int32(old.id))
					}
				}
				for range 8 * electionTicks {
					n.beat(old.id)
					for _, m := range n.members {
						if m != old && m.shows(0) {
							followed++
							if old.shows(0) {
								stale++
							}
						}
					}
				}
				n.verify(t)
			}
		}
		if followed == 0 || (stale > 0) != fault {
			t.Errorf("fault %v: others served readers for %d ticks, and the old leader as well for %d", fault, followed, stale)
		}
	}
}

// A voter promised a far leader more than the usual lease. The new leader waits as long.
func TestNewLeaderWaitsForALongLease(t *testing.T) {
	now := int64(1000 * time.Second)
	voter, next := leaderAt(&now), leaderAt(&now)
	voter.lead = Leadership{Term: 4}
	far := leaderAt(&now)
	far.shard.cfg.RoundTrip = func(int32) time.Duration { return 300 * time.Millisecond }
	beat := raftpb.Message{Type: raftpb.MsgHeartbeat, From: 3, Term: 5}
	far.stamp(&beat)
	voter.hearLeader(&beat)
	vote := raftpb.Message{Type: raftpb.MsgVoteResp, From: 2, Term: 5}
	voter.sendPromise(&vote)
	next.hearPromise(&vote)
	if wait, want := time.Duration(next.promises.waitUntil-now), 750*time.Millisecond; wait != want {
		t.Errorf("the new leader waits for %v, want %v", wait, want)
	}
	// The old leader's lease ends in time, even if its heartbeat is answered late.
	now += int64(300 * time.Millisecond)
	far.hearAnswer(&raftpb.Message{Type: raftpb.MsgHeartbeatResp, From: 2, Term: 5, Context: beat.Context})
	if end := next.promises.waitUntil; !far.lease.holds(now) || !far.lease.holds(end-1) || far.lease.holds(end) {
		t.Errorf("the lease ends at %v, want %v", far.lease.until.Load(), end)
	}
}
