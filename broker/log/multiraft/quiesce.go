package multiraft

import (
	"slices"

	etcdraft "go.etcd.io/raft/v3"
	"go.etcd.io/raft/v3/raftpb"
	"go.etcd.io/raft/v3/tracker"
)

// Quiescence: a group with nothing to do costs nothing.
//
// A quiesced group has no clock. Its leader sends no heartbeats, and its followers start no
// elections. The heartbeats between brokers (Host.PeerUp, Host.PeerDown) detect failures for all
// groups at once.
//
//	leader                                    follower
//	  │ idle for quiesceTicks                   │
//	  ├─ quiesce? last entry, commit index ────►│ has and applied the same log, writes nothing
//	  │◄──────────────────────────────── yes ───┤ stops its clock
//	  │ stops its clock, once every follower
//	  │ on a live broker said yes
//	  ⋮
//	  any other message, a proposal or the loss of a broker starts the clock again
//
// The leader must stop last. A follower whose clock still runs would miss the heartbeats and elect
// another leader, while clients still read from the old one, which relies on its lease.
//
// In an overload, the followers agree too late. The leader then dozes instead (doze.go).
//
// A woken leader sends heartbeats at once, which wake its followers. A follower that another
// replica woke also wakes its leader.
//
// Reads from a quiesced leader: the leader may serve them while the brokers of a majority of the
// voters are up and answer heartbeats that were sent within leaseTicks (Config.Answers).
//
// Suppose that broker B considers the leader's broker A down, perhaps because A refused a
// connection:
//
//   - B's next heartbeat tells A that B does not hear it. From then on B's answers do not count on
//     A, until the two hear each other again.
//   - B's replicas promise their old leaders on A another leaseTicks (lease.go). No new leader
//     serves clients during that time.
//
// If PeerDown leaves a leader without a majority of live brokers, quiesced or not, the leader is no
// longer Ready, and asks the members to confirm its term. It is Ready again when a majority has.

// quiescence is a replica's state in this protocol.
type quiescence struct {
	quiesced bool // the replica has no clock, and sends no heartbeats
	// idle counts the ticks without work, and sinceBeat those since the last heartbeat was sent.
	idle, sinceBeat int

	// asked is the time at which the leader asked its members to quiesce. It is 0 once the leader has
	// sent any of them another message. agreed are the members that are quiesced.
	asked  uint64
	agreed []uint64
	// woke is when the leader last woke. grace is how many ticks its Raft clock still waits.
	woke  int64
	grace int

	// leaderQuiesced says that a follower agreed to quiesce, and has not heard its leader since. So
	// the leader may still depend on this broker's answers.
	leaderQuiesced bool
}

// Contexts of the heartbeats about quiescence. They are handled before Raft gets a message.
const (
	// From a leader: can you quiesce? From a follower: yes, my clock has stopped.
	quiesceContext = "rest"
	// From a follower: my clock runs, so yours must run, too.
	wakeContext = "wake"
)

// wakeGraceTicks is how long the Raft clock of a woken leader still waits. Nobody answered the
// leader while the group was quiesced. If Raft checked its quorum before the first answers arrive,
// it would step down.
const wakeGraceTicks = 4

// quiesceRetryTicks is the time until a leader that could not quiesce tries again.
const quiesceRetryTicks = 10

// tickGroup advances the clock of a group that is not quiesced.
func (g *Group) tickGroup() {
	g.quiescence.idle++
	g.quiescence.sinceBeat++
	g.tickBusy()
	counts := g.clock.tick()
	if counts {
		g.tickCeding()
		g.tickCampaign()
	}
	// The promises to an earlier leader may have ended (lease.go).
	if g.promises.waiting {
		g.tellReady()
	}
	if g.confirmation.needed && !g.confirmation.asked {
		g.askMajority()
	}
	// This replica wakes its leader until it hears from it: messages can be lost.
	if g.quiescence.leaderQuiesced && g.quiescence.idle%heartbeatTicks == 0 {
		g.wakeLeader()
	}
	if g.transfer != nil && counts {
		g.transfer.ticks++
		g.handOver()
		g.tellTransfer()
	}
	if len(g.sent) > 0 {
		g.tickSent()
	}
	if g.stopped != nil {
		return
	}
	switch {
	case !counts:
	case g.quiescence.grace > 0 && g.lead.Leading:
		// A woken leader first waits for answers, see wakeGraceTicks.
		g.quiescence.grace--
	default:
		g.node.Tick()
	}
	// Raft may have something ready now, so the shard has to look at this group.
	g.unseen = true
	g.shard.touch(g)
	g.keepHeartbeatRate()
	g.tickIdle()
}

// tickIdle makes a leader that has been idle for long enough ask its followers to quiesce.
func (g *Group) tickIdle() {
	if g.quiescence.idle >= dozeAfterTicks && g.mayDoze() {
		g.quiescence.idle = 0 // until the next try
		g.doze()
		return
	}
	// Do not ask close to a heartbeat. The heartbeat, or its answers, would wake the replicas that have
	// just agreed.
	calm := g.quiescence.sinceBeat >= 2 && g.quiescence.sinceBeat < heartbeatTicks
	if g.quiescence.idle >= quiesceTicks && g.lead.Leading && calm {
		g.quiescence.idle = quiesceTicks - quiesceRetryTicks
		// Without followers on live brokers, nobody has to agree.
		if g.askQuiesce() {
			g.quiesceWithAll()
		}
	}
}

// mayQuiesce reports whether the leader has nothing to do and its live followers have everything
// that it has.
func (g *Group) mayQuiesce() bool {
	s := g.shard
	// Not quiesced while
	//
	//   - leadership is moving (transfer, ceding),
	//   - a read or a snapshot waits for an answer (reads, sent),
	//   - an entry is not durable, not committed or not applied,
	//   - a joint configuration still has to be left,
	//   - there is no majority: only the leader's clock tells it to step down.
	if !g.lead.Ready || g.transfer != nil || g.renewal.ceding > 0 || len(g.reads)+len(g.sent) > 0 || g.writesInFlight > 0 ||
		g.log.last() != g.applied || len(g.conf.VotersOutgoing) > 0 || !g.majorityUp(s.isUp) {
		return false
	}
	// Followers on dead brokers do not count. They catch up when their broker comes back, which wakes
	// the group.
	rest := true
	g.node.WithProgress(func(id uint64, _ etcdraft.ProgressType, pr tracker.Progress) {
		if id != g.replica && s.isUp(g.brokerOf(id)) && (pr.Match != g.applied || pr.State != tracker.StateReplicate) {
			rest = false
		}
	})
	return rest
}

// askQuiesce asks the followers on live brokers to quiesce. It returns false if work is left.
func (g *Group) askQuiesce() (asked bool) {
	term, err := g.log.Term(g.applied)
	if err != nil || !g.mayQuiesce() {
		return false
	}
	// The time identifies this request in the answers. It is sent in RejectHint, which is free, since
	// Raft never gets these messages. Any other message to a member clears
	// that time (shard.pass), because it wakes members that have agreed.
	g.quiescence.asked, g.quiescence.agreed = uint64(g.shard.state.now()), g.quiescence.agreed[:0]
	for _, id := range members(&g.conf) {
		if id != g.replica && g.shard.isUp(g.brokerOf(id)) {
			g.shard.send(g, raftpb.Message{Type: raftpb.MsgHeartbeat, From: g.replica, To: id, Term: g.hard.Term,
				Index: g.applied, LogTerm: term, Commit: g.applied, RejectHint: g.quiescence.asked, Context: []byte(quiesceContext)})
		}
	}
	return true
}

// hearQuiesced counts a follower that stopped its clock. Answers to an earlier request do not
// count: the follower may have been woken since.
func (g *Group) hearQuiesced(m *raftpb.Message) {
	if g.quiescence.asked != 0 && m.RejectHint == g.quiescence.asked && g.mayQuiesce() {
		g.quiescence.agreed = append(g.quiescence.agreed, m.From)
		g.quiesceWithAll()
	}
}

// quiesceWithAll stops the leader's clock once all members on live brokers have stopped theirs.
func (g *Group) quiesceWithAll() {
	for _, id := range members(&g.conf) {
		if id != g.replica && g.shard.isUp(g.brokerOf(id)) && !slices.Contains(g.quiescence.agreed, id) {
			return
		}
	}
	g.quiesce()
}

// quiesce stops the clock of a replica whose group agrees to that.
func (g *Group) quiesce() {
	// From now on, the leader of this follower relies on the answers of this broker.
	g.quiescence.leaderQuiesced = !g.lead.Leading
	if g.lead.Leading {
		// Record the brokers before the lease becomes endless: readers on other goroutines check the
		// lease first, then the brokers.
		g.relyOnBrokers()
	}
	g.leaseFrom(forever)
	if !g.endDoze() {
		g.stopClock()
	}
}

func (g *Group) stopClock() {
	g.quiescence.quiesced, g.clock = true, raftClock{}
	g.shard.stats.quiesced.Add(1)
	// All members on live brokers have the whole log, so no entries are kept in memory for them.
	g.drop(true)
}

// receiveQuiesce handles the heartbeats that are not for Raft: about quiescence, and about entries
// in memory (replicated.go). It returns false for any other message.
func (g *Group) receiveQuiesce(m *raftpb.Message) bool {
	if m.Type != raftpb.MsgHeartbeat {
		return false
	}
	switch string(m.Context) {
	case wakeContext:
		// A follower's clock runs, so it needs the leader's heartbeats.
		if g.lead.Leading && m.Term == g.hard.Term {
			g.wake()
		}
		return true
	case replicatedContext:
		g.hearReplicated(m)
		return true
	case quiesceContext:
		// Compare with the newest state: Raft may have something ready.
		g.handle()
		// A follower that is quiesced already does not answer. If its first answer was lost, the leader's
		// next heartbeat wakes it, and the leader asks again later.
		if g.stopped != nil || m.Term < g.hard.Term || g.quiescence.quiesced && !g.agreesInTime() {
			return true
		}
		// To the leader, this is a follower's "yes".
		if g.lead.Leading && m.Term == g.hard.Term {
			g.hearQuiesced(m)
			return true
		}
		// A quiesced follower hears nothing until the group wakes. So it agrees only if it has the same log
		// as its leader, has applied all of it, and has nothing to write or to install. If the leader's
		// broker looks dead from here, this follower soon needs its clock for an election.
		last := g.log.last()
		term, err := g.log.Term(last)
		if m.Term == g.hard.Term && m.From == g.soft.Lead && last == m.Index && term == m.LogTerm && err == nil &&
			g.applied == m.Commit && g.install == nil && g.writesInFlight == 0 && g.shard.isUp(g.brokerOf(m.From)) {
			g.quiesce()
			g.shard.send(g, raftpb.Message{Type: raftpb.MsgHeartbeat, From: g.replica, To: m.From, Term: m.Term,
				RejectHint: m.RejectHint, Context: []byte(quiesceContext)})
			return true
		}
		// "No" also wakes a leader that has stopped its clock in the meantime.
		g.shard.send(g, raftpb.Message{Type: raftpb.MsgHeartbeat, From: g.replica, To: m.From, Term: m.Term, Context: []byte(wakeContext)})
		return true
	}
	return false
}

// wake starts the clock again. A leader also wakes its followers.
func (g *Group) wake() {
	if !g.quiescence.quiesced || g.stopped != nil {
		return
	}
	g.quiescence.quiesced, g.quiescence.idle = false, 0
	g.shard.stats.quiesced.Add(-1)
	g.shard.clock(g)
	dozed := g.endDoze()
	if !g.lead.Leading {
		return
	}
	g.quiescence.grace, g.quiescence.woke = wakeGraceTicks, g.shard.state.now()
	// Another leader may have been elected while this one was quiesced. So until a majority answers
	// the heartbeats below, this leader serves reads only if it has a lease and the brokers of a
	// majority answer, as while it was quiesced (renewLease).
	if !dozed {
		g.leaseFrom(max(g.answeredSince(), g.quiescence.woke))
	}
	g.sendHeartbeats()
}

// sendHeartbeats sends a heartbeat to each follower, next to those of Raft.
func (g *Group) sendHeartbeats() {
	for _, id := range members(&g.conf) {
		if id != g.replica {
			g.shard.send(g, raftpb.Message{Type: raftpb.MsgHeartbeat, From: g.replica, To: id, Term: g.hard.Term})
		}
	}
}

// wakeLeader tells a quiesced leader that this replica, which had agreed to quiesce, is awake. It
// may have been woken by a third replica that cannot reach the leader and wants to replace it.
// Without heartbeats from the leader, this replica would soon vote for the third one, while the old
// leader still serves reads because this broker answers.
func (g *Group) wakeLeader() {
	if g.soft.Lead != 0 && g.soft.Lead != g.replica {
		g.shard.send(g, raftpb.Message{Type: raftpb.MsgHeartbeat, From: g.replica, To: g.soft.Lead, Term: g.hard.Term, Context: []byte(wakeContext)})
	}
}

// majorityUp reports whether the brokers of a majority of the voters are alive, in a joint
// configuration of both sets of voters. This broker is always alive.
func (g *Group) majorityUp(alive func(int32) bool) bool {
	return g.hasMajority(g.conf.Voters, alive) && (len(g.conf.VotersOutgoing) == 0 || g.hasMajority(g.conf.VotersOutgoing, alive))
}

func (g *Group) hasMajority(voters []uint64, alive func(int32) bool) bool {
	n := 0
	for _, id := range voters {
		if id == g.replica || alive(g.brokerOf(id)) {
			n++
		}
	}
	return n > len(voters)/2
}
