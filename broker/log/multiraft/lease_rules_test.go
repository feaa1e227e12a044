package multiraft

import (
	"encoding/binary"
	"testing"
	"testing/cryptotest"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/disk"
)

// leaderAt returns a group of three without a node, in which replica 1 leads term 5. Its clock
// shows *now.
func leaderAt(now *int64) *Group {
	cfg := &Config{Node: 1, TickEvery: TickEveryDefault}
	g := &Group{replica: 1, lease: &lease{}, shard: &shard{cfg: cfg, state: &journalState{now: func() int64 { return *now }}}}
	g.shard.late = map[int32]lateAnswers{}
	g.conf.Voters = []uint64{1, 2, 3}
	g.hard.Term, g.lead = 5, Leadership{Term: 5, Leading: true}
	return g
}

// answerTo is the answer of a member to a heartbeat of a term that was sent at a given time.
func answerTo(from, term uint64, sent int64) *raftpb.Message {
	return &raftpb.Message{Type: raftpb.MsgHeartbeatResp, From: from, Term: term, Context: binary.BigEndian.AppendUint64([]byte{'t'}, uint64(sent))}
}

const leaseTime = leaseTicks * int64(TickEveryDefault)

// A lease lasts from the moment at which the heartbeat was sent, however late the answer arrives.
// An answer to a heartbeat of an earlier term does not renew it: the member may have helped to
// elect another leader since.
func TestLeaseBeginsWhenItsHeartbeatWasSent(t *testing.T) {
	now := int64(1000 * time.Second)
	g := leaderAt(&now)
	g.hearAnswer(answerTo(2, 4, now))
	if g.lease.holds(now) {
		t.Error("an answer in an earlier term gave the leader a lease")
	}
	sent := now
	now += leaseTime - 1
	g.hearAnswer(answerTo(2, 5, sent))
	if !g.lease.holds(now) || g.lease.holds(now+1) {
		t.Errorf("the lease ends %v after the heartbeat was sent, want %v", time.Duration(g.lease.until.Load()-sent), time.Duration(leaseTime))
	}
	// The same replica leads again. What was answered before does not count.
	g.newLead()
	if len(g.renewal.answers) > 0 {
		t.Errorf("answers to heartbeats of an earlier term count: %+v", g.renewal.answers)
	}
}

// While the members change, either of the two majorities can elect a leader. So the lease needs
// answers from both.
func TestLeaseNeedsBothMajorities(t *testing.T) {
	now := int64(1000 * time.Second)
	g := leaderAt(&now)
	g.conf.VotersOutgoing = []uint64{1, 4, 5}
	g.hearAnswer(answerTo(2, 5, now))
	if g.lease.holds(now) {
		t.Error("the answers of one majority gave the leader a lease")
	}
	g.hearAnswer(answerTo(4, 5, now))
	if !g.lease.holds(now) {
		t.Error("no lease although both majorities answered")
	}
}

// A leader that woke depends on the answers of the brokers until a majority answers a heartbeat
// that was sent after it woke: another leader may have been elected while it was quiesced.
func TestWokenLeaderDependsOnBrokersUntilItIsAnswered(t *testing.T) {
	now := int64(1000 * time.Second)
	g := leaderAt(&now)
	g.relyOnBrokers()
	g.quiescence.woke = now
	g.hearAnswer(answerTo(2, 5, now-1))
	if g.lease.quiesced.Load() == nil {
		t.Error("an answer from before the rest ended it")
	}
	g.hearAnswer(answerTo(2, 5, now))
	if g.lease.quiesced.Load() != nil {
		t.Error("the leader still depends on the brokers after a majority answered")
	}
}

// A new leader waits for the longest promise to the old one: that of a voter or its own. A late
// vote of an earlier term must not shorten the wait.
func TestNewLeaderWaitsForTheLongestPromise(t *testing.T) {
	now := int64(1000 * time.Second)
	g := leaderAt(&now)
	vote := func(term uint64, left time.Duration) {
		g.hearPromise(&raftpb.Message{Type: raftpb.MsgVoteResp, From: 2, Term: term, Index: uint64(left / time.Millisecond)})
	}
	vote(5, 50*time.Millisecond)
	vote(4, 10*time.Millisecond)
	vote(5, 20*time.Millisecond)
	if left := time.Duration(g.promises.waitUntil - now); left != 50*time.Millisecond {
		t.Errorf("the leader waits for %v, want 50ms", left)
	}
	g.promises.until = now + int64(60*time.Millisecond)
	g.newLead()
	if g.promises.waitUntil != g.promises.until {
		t.Errorf("the leader waits for %v, want its own promise of 60ms", time.Duration(g.promises.waitUntil-now))
	}
}

// A leader's first lease begins before anybody answered its heartbeats. So its first message begins
// the promise of the receiver, and a vote names all that is left of it, also less than a
// millisecond.
func TestPromiseBeginsWithTheFirstMessageOfATerm(t *testing.T) {
	now := int64(1000 * time.Second)
	g := leaderAt(&now)
	g.lead = Leadership{Term: 5}
	g.hearLeader(&raftpb.Message{Type: raftpb.MsgApp, From: 2, Term: 6})
	if g.promises.until != now+leaseTime {
		t.Errorf("after the first message of a term the promise lasts %v, want %v", time.Duration(g.promises.until-now), time.Duration(leaseTime))
	}
	now = g.promises.until - 1
	vote := raftpb.Message{Type: raftpb.MsgVoteResp}
	if g.sendPromise(&vote); vote.Index != 1 {
		t.Errorf("a vote names %d ms of a promise that has not ended, want 1", vote.Index)
	}
}

// A replica may have answered its leader just before it restarted, and promises are not on disk. So
// it begins with the longest promise.
func TestRestartedReplicaKeepsItsPromise(t *testing.T) {
	fs := disk.NewMem(0)
	n, _ := pinnedNode(t, fs)
	stuck(t, n, 2, "one")
	n.Close()
	n, _ = pinnedNode(t, fs)
	err := n.Start(GroupConfig{ID: groupID(2), Replica: 1, Voters: []uint64{1, 2, 3}, StateMachine: &tape{base: 1, committed: 1}})
	if err != nil {
		t.Fatal(err)
	}
	g := n.shard(groupID(2)).groups[groupID(2)]
	if left := g.promises.until - g.shard.state.now(); left != g.longestLease() {
		t.Errorf("after a restart the promise lasts %v, want %v", time.Duration(left), time.Duration(g.longestLease()))
	}
}

// A leader quiesces only on the answers to its newest request, and only if it still has
// nothing to do. A follower that agreed earlier may be awake again.
func TestLeaderRestsOnlyOnNewAnswers(t *testing.T) {
	for _, c := range []struct {
		name         string
		asked, heard uint64
		writes       int
		rests        bool
	}{
		{"newest request", 7, 7, 0, true},
		{"earlier request", 7, 6, 0, false},
		{"request that was withdrawn", 0, 0, 0, false},
		{"a write came in between", 7, 7, 1, false},
	} {
		cryptotest.SetGlobalRandom(t, 1)
		w := newCluster(t, 1, 1, Fault{})
		w.lastedSince(t, 40)
		w.beats(2 * heartbeatTicks)
		m := w.leaderOf(0)
		g := m.node.shard(groupID(0)).groups[groupID(0)]
		g.quiescence.asked, g.quiescence.agreed, g.writesInFlight = c.asked, nil, c.writes
		for _, o := range w.members {
			if o != m {
				g.hearQuiesced(&raftpb.Message{From: uint64(o.id), RejectHint: c.heard})
			}
		}
		if g.quiescence.quiesced != c.rests {
			t.Errorf("%s: the leader rests: %v, want %v", c.name, g.quiescence.quiesced, c.rests)
		}
	}
}

// A follower quiesces only with the log of its present leader, with nothing to write, and
// while the leader's broker answers. Otherwise it would miss entries, or the loss of its leader.
func TestFollowerRestsOnlyWithItsLeadersLog(t *testing.T) {
	for name, change := range map[string]func(*Group, *raftpb.Message){
		"":                            func(*Group, *raftpb.Message) {},
		"a write is in flight":        func(g *Group, _ *raftpb.Message) { g.writesInFlight++ },
		"its log is longer":           func(_ *Group, m *raftpb.Message) { m.Index-- },
		"its last entry is another":   func(_ *Group, m *raftpb.Message) { m.LogTerm-- },
		"another replica asks":        func(g *Group, m *raftpb.Message) { m.From = 6 - m.From - g.replica },
		"the leader's broker is down": func(g *Group, m *raftpb.Message) { delete(g.shard.peers, int32(m.From)) },
		"a snapshot is installed":     func(g *Group, _ *raftpb.Message) { g.install = &install{} },
	} {
		cryptotest.SetGlobalRandom(t, 1)
		c := newCluster(t, 1, 1, Fault{})
		c.lastedSince(t, 40)
		c.beats(2 * heartbeatTicks)
		leader := c.leaderOf(0)
		g := c.members[leader.id%3].node.shard(groupID(0)).groups[groupID(0)]
		m := raftpb.Message{Type: raftpb.MsgHeartbeat, From: uint64(leader.id), To: g.replica, Term: g.hard.Term, Index: g.log.last(),
			LogTerm: leader.tape[0].lead.Term, Commit: g.applied, RejectHint: 7, Context: []byte(quiesceContext)}
		change(g, &m)
		if g.receiveQuiesce(&m); g.quiescence.quiesced != (name == "") {
			t.Errorf("%q: the follower rests: %v", name, g.quiescence.quiesced)
		}
	}
}

// Reports about entries in memory count only for entries of the leader's own term, and only until
// its term ends: other entries can still be replaced although a majority has them.
func TestHeldCountsOnlyForTheLeadersTerm(t *testing.T) {
	c, leader, others := heldCluster(t, Fault{})
	index := leader.ask("a")
	term := leader.tape[0].lead.Term
	report := raftpb.Message{Type: raftpb.MsgHeartbeat, From: uint64(others[0].id), To: uint64(leader.id), Term: term, LogTerm: term - 1,
		Index: uint64(index), Context: []byte(replicatedContext)}
	leader.node.Receive([]Message{{Group: groupID(0), Node: int32(leader.id), Message: report}})
	leader.node.Work()
	if leader.tape[0].held != 0 {
		t.Errorf("a report about an entry of an earlier term counts: held up to %d", leader.tape[0].held)
	}
	c.pass(others[0], nil)
	c.pass(leader, nil)
	leader.node.Receive([]Message{{Group: groupID(0), Node: int32(leader.id), Message: raftpb.Message{Type: raftpb.MsgHeartbeat,
		From: uint64(others[1].id), To: uint64(leader.id), Term: term + 1}}})
	leader.node.Work()
	if g := leader.node.shard(groupID(0)).groups[groupID(0)]; g.lead.Leading || g.replication != nil {
		t.Errorf("after its term a leader keeps the reports: %+v", g.replication)
	}
}
