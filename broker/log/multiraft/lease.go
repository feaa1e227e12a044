package multiraft

import (
	"encoding/binary"
	"slices"
	"sync/atomic"
	"time"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/record"
)

// Leases for reads.
//
// A leader that is disconnected does not learn that the others elected another leader. What it
// returns to readers may then be older than what the new leader has acknowledged. So a leader
// serves reads only under a lease, which ends before any new leader serves clients:
//
//	old leader                     voter                            new leader
//	  ├─ heartbeat, sent at t ──────►│ promises until now + leaseTicks
//	  │◄──────────── answer, with t ─┤
//	  │ a majority answered:         │
//	  │ lease until t + leaseTicks   │◄──────────────────── vote? ─────┤ at once when the old
//	  ⋮                              ├─ yes, and what is left of ─────►│ leader looks dead
//	  ⋮                              │  the promise                    │ leads, replicates its
//	  lease ends                     promise ends                      │ first entry, and waits
//	                                                                   │ for the longest promise
//	                                                                   ├─ Ready: acks and serves
//
// The promise does not delay the election. A refused connection starts an election at once,
// although it does not prove that the old leader's process is dead: a proxy or a firewall can
// refuse, too. The promise delays what the new leader tells clients.
//
// Why this is safe: the majority that elects the new leader has a voter in common with the majority
// that answered the heartbeat. This voter's promise began later than the lease, so it ends later.
//
// A leader that transfers its leadership ends its lease first, so voters can forget their promises
// to it. If the transfer fails, its messages can still arrive at any time. So for the rest of that
// term, the leader requests firm promises, which voters do not forget.
//
// The lease of a quiesced group depends on the heartbeats between brokers (quiesce.go).
//
// The next lease must begin before this one ends. If brokers are far apart, an answer arrives so
// late that most of the lease is over. Such a leader requests longer promises: its heartbeat
// contains the length of the lease, and a voter that answers has promised as much.

// leaseTicks is how long a leader may serve reads after it sent a heartbeat that a majority
// answered. It is longer than heartbeatTicks, so that the next lease begins before this one ends
// although answers take time. It also limits how long clients wait for a new leader because of
// promises to the old one.
const leaseTicks = heartbeatTicks + 2

// leaseTicksMax limits the leases between brokers that are far apart. With it, leaders serve reads
// at any round trip at which the brokers consider each other alive: they give up a peer after 800
// ms without an answer, and heartbeats are 200 ms apart.
const leaseTicksMax = 20

// forever is the end of a lease that does not end by itself: in a group of one, and while quiesced.
const forever = 1<<63 - 1

// lease says until when readers may be served, in the time of shared.now. Readers check it on their
// own goroutines.
type lease struct {
	until atomic.Int64
	// answered is when the newest heartbeat was sent that a majority has answered (late_reads.go).
	answered atomic.Int64
	// quiesced are the brokers of the other voters. It is set while the leader is quiesced, and after
	// that until a majority has answered the leader. nil while the group is active.
	quiesced atomic.Pointer[[]int32]
	// asked: a reader was refused while the leader was quiesced, and the leader was not told yet
	// (refused).
	asked atomic.Bool
	// dozing: the leader has no clock, and its lease ends with the promises of its members (doze.go).
	dozing atomic.Bool
	// single is Group.single. No other replica can lead then, however long the loop stalls.
	single atomic.Bool
}

func (l *lease) holds(now int64) bool { return now < l.until.Load() }

// answersWhileQuiesced reports whether a majority of the brokers answers. It is always true for an
// active group, which does not depend on them.
func (l *lease) answersWhileQuiesced(cfg *Config) bool {
	others := l.quiesced.Load()
	if others == nil || cfg.Answers == nil {
		return true
	}
	n := 1 // this broker
	for _, node := range *others {
		if cfg.Answers(node, leaseTicks*cfg.TickEvery) {
			n++
		}
	}
	return n > (len(*others)+1)/2
}

// relyOnBrokers records the brokers on whose answers a leader depends that is about to quiesce.
func (g *Group) relyOnBrokers() {
	var others []int32
	for _, id := range g.conf.Voters { // a group in a joint configuration does not quiesce
		if id != g.replica {
			others = append(others, g.brokerOf(id))
		}
	}
	g.lease.quiesced.Store(&others)
}

// leaseRenewal is the state from which a leader renews its lease.
type leaseRenewal struct {
	answers []heartbeatAck // at most one for each member
	// ceding is the number of ticks during which another replica may take over after a transfer.
	ceding int
	ceded  int64 // when ceding ended last; 0 if no transfer of this term has failed
}

// leasePromises are the promises that keep a new leader from serving during an old leader's lease.
type leasePromises struct {
	// until is the end of this replica's promise to the leader of term.
	until int64
	term  uint64
	// firmTerm is the last term whose leader has requested firm promises. After a restart, both terms
	// are 0, so the promise that this replica may have given before is firm, too.
	firmTerm uint64
	// waitUntil is the end of the promises of the replicas that elected this one in waitTerm.
	waitUntil int64
	waitTerm  uint64
	waiting   bool // only these promises keep this leader from being Ready
}

// termConfirmation is the state of a leader that another replica may have replaced without its
// knowledge (lost_broker.go).
type termConfirmation struct {
	needed bool   // the leader is not Ready until a majority confirms its term
	asked  bool   // the leader waits for that answer
	round  uint64 // counts the doubts, so that an answer to an earlier one is ignored
}

// heartbeatAck is the newest heartbeat that a member has answered.
type heartbeatAck struct {
	member uint64
	sent   int64
	lease  int64 // how long a lease this heartbeat requested, in ns
}

// answerOf returns the position of a member in the answers, or -1.
func (r *leaseRenewal) answerOf(member uint64) int {
	return slices.IndexFunc(r.answers, func(a heartbeatAck) bool { return a.member == member })
}

// stampBytes is the size of each number in the context of a heartbeat:
//
//	't'            time sent
//	't'            time sent  length of the lease
//	id of a read   time sent
//	id of a read   time sent  length of the lease
//
// Without a length, the lease lasts leaseTicks.
const stampBytes = 8

// stampOf returns when a heartbeat was sent and how long a lease it requests, from its context or
// that of its answer. For any other message, ok is false, and the lease has the usual length.
func (g *Group) stampOf(context []byte) (sent, lease int64, ok bool) {
	lease = g.shortLease()
	switch len(context) {
	case 1 + 2*stampBytes, 3 * stampBytes:
		end := len(context) - stampBytes
		lease = g.boundLease(binary.BigEndian.Uint64(context[end:]))
		context = context[:end]
	case 1 + stampBytes, 2 * stampBytes:
	default:
		return 0, lease, false
	}
	return int64(binary.BigEndian.Uint64(context[len(context)-stampBytes:])), lease, true
}

// stamp writes the present time into the context of a heartbeat. The heartbeat of a ReadIndex has
// it already. Reject, which Raft does not use in a heartbeat, requests a firm promise.
func (g *Group) stamp(m *raftpb.Message) {
	m.Reject = g.lead.Leading && g.renewal.ceded != 0
	if len(m.Context) == 0 {
		m.Context = g.appendStamp([]byte{'t'})
	}
}

// appendStamp appends the present time, and the length of the lease if it is longer than usual.
func (g *Group) appendStamp(context []byte) []byte {
	context = binary.BigEndian.AppendUint64(context, uint64(g.shard.state.now()))
	lease := g.leaseLength()
	g.paceBy(lease)
	if lease > g.shortLease() {
		context = binary.BigEndian.AppendUint64(context, uint64(lease))
	}
	return context
}

func (g *Group) shortLease() int64   { return leaseTicks * int64(g.shard.cfg.TickEvery) }
func (g *Group) longestLease() int64 { return leaseTicksMax * int64(g.shard.cfg.TickEvery) }

// boundLease returns the length of a lease that another replica requested.
func (g *Group) boundLease(asked uint64) int64 {
	return int64(min(max(asked, uint64(g.shortLease())), uint64(g.longestLease())))
}

// leaseLength returns how long a lease the leader requests. It adds one and a half round trips to
// the usual length, in whole ticks. So nothing changes while answers arrive within a tick, and a
// lease that an answer renews still lasts until the next answer, with some time to spare.
func (g *Group) leaseLength() int64 {
	trip := g.majorityTrip(g.conf.Voters)
	if len(g.conf.VotersOutgoing) > 0 {
		trip = max(trip, g.majorityTrip(g.conf.VotersOutgoing))
	}
	tick := g.shard.cfg.TickEvery
	extra := int64(3 * trip / 2 / tick * tick)
	return min(g.shortLease()+extra, g.longestLease())
}

// majorityTrip returns the round trip within which a majority of the voters answers, or 0 if too
// many of their brokers are down.
func (g *Group) majorityTrip(voters []uint64) time.Duration {
	var room [8]time.Duration
	trips := room[:0]
	for _, id := range voters {
		// A broker that is down belongs to no majority, however fast it once was.
		if node := g.brokerOf(id); id == g.replica {
			trips = append(trips, 0)
		} else if g.shard.notDown(node) {
			trips = append(trips, g.shard.roundTrip(node))
		}
	}
	if len(trips) <= len(voters)/2 {
		return 0
	}
	slices.Sort(trips)
	return trips[len(voters)/2]
}

// hearAnswer records the answer to a heartbeat, and renews the lease.
func (g *Group) hearAnswer(m *raftpb.Message) {
	sent, lease, ok := g.stampOf(m.Context)
	if len(m.Context)%stampBytes != 0 {
		m.Context = nil // Raft would take it for the id of a ReadIndex
	}
	// An answer that comes too late for its leader still helps the next ones.
	if ok {
		g.noteAnswer(m.From, time.Duration(g.shard.state.now()-sent))
	}
	if !ok || !g.lead.Leading || m.Term != g.lead.Term || sent < g.renewal.ceded {
		return
	}
	i := g.renewal.answerOf(m.From)
	if i < 0 {
		i = len(g.renewal.answers)
		g.renewal.answers = append(g.renewal.answers, heartbeatAck{member: m.From})
	}
	if sent >= g.renewal.answers[i].sent {
		g.renewal.answers[i].sent, g.renewal.answers[i].lease = sent, lease
	}
	g.publishAnswers()
	g.renewLease()
}

// renewLease sets the lease by the newest answers and the present members.
func (g *Group) renewLease() {
	// The lease of a quiesced leader depends on brokers. While leadership is being transferred there is
	// no lease.
	if !g.lead.Leading || g.quiescence.quiesced && !g.lease.dozing.Load() || g.renewal.ceding > 0 {
		return
	}
	// Once a majority answered a heartbeat that was sent after the group woke, the brokers' answers are
	// not needed. Set the lease first and clear the brokers afterwards, so that readers always find at
	// least one of the two limits.
	g.lease.until.Store(g.majorityAt(heartbeatAck.until))
	if g.answeredSince() >= g.quiescence.woke {
		g.lease.quiesced.Store(nil)
	}
}

func (a heartbeatAck) since() int64 { return a.sent }

// until returns when the member's promise ends at the earliest. The promise began later than the
// heartbeat.
func (a heartbeatAck) until() int64 { return a.sent + a.lease }

// answeredSince returns the latest time t such that a majority answered a heartbeat that was sent
// at t or later. In a joint configuration both sets of voters must have a majority. If this replica
// is the only voter, the result is forever.
func (g *Group) answeredSince() int64 { return g.majorityAt(heartbeatAck.since) }

// majorityAt returns the latest time that is not after at for a majority of the voters, in a joint
// configuration of both sets of voters. It is 0 if no majority has answered.
func (g *Group) majorityAt(at func(heartbeatAck) int64) int64 {
	t := g.majorityOf(g.conf.Voters, at)
	if len(g.conf.VotersOutgoing) > 0 {
		t = min(t, g.majorityOf(g.conf.VotersOutgoing, at))
	}
	return t
}

// majorityOf is majorityAt for one set of voters.
func (g *Group) majorityOf(voters []uint64, at func(heartbeatAck) int64) int64 {
	var room [8]int64
	times := room[:0]
	for _, id := range voters {
		t := int64(0)
		if id == g.replica {
			t = forever
		} else if i := g.renewal.answerOf(id); i >= 0 {
			t = at(g.renewal.answers[i])
		}
		times = append(times, t)
	}
	slices.Sort(times)
	// In ascending order, this element and all after it are a majority: 2 of 3, 3 of 4, 3 of 5.
	return times[(len(times)-1)/2]
}

// leaseFrom sets a lease of the usual length for a leader that a majority has heard at since or
// later.
func (g *Group) leaseFrom(since int64) {
	if since < forever {
		since += g.shortLease()
	}
	g.lease.until.Store(since)
}

// newLead prepares the lease of a leader at the start of its term.
func (g *Group) newLead() {
	g.renewal.answers, g.renewal.ceding, g.renewal.ceded = g.renewal.answers[:0], 0, 0
	g.confirmation.needed, g.confirmation.asked = false, false
	// The lease can begin now, although nobody has answered yet. The leader serves reads only when it
	// is Ready, so after a majority has acknowledged the first entry of the term. With this entry each
	// of them began its promise (hearLeader), which is later than now.
	g.leaseFrom(max(g.answeredSince(), g.shard.state.now()))
	g.lease.quiesced.Store(nil)
	g.lease.answered.Store(unanswered)
	g.quiescence.leaderQuiesced = false
	g.promises.electedIn(g.hard.Term)
	// This replica voted for itself, so its own promise to the old leader counts, too.
	g.promises.waitUntil = max(g.promises.waitUntil, g.promises.until)
	// There is no other leader to wait for: nobody else can have been elected since this replica became
	// the only voter.
	if len(g.conf.Voters) == 1 && len(g.conf.VotersOutgoing) == 0 {
		g.promises.waitUntil = 0
	}
}

// transferContext is Raft's mark in a request for votes of a replica to which the leader
// transferred its leadership.
const transferContext = "CampaignTransfer"

// promiseLease begins a new promise, because this replica may just have answered its leader. A
// promise never gets shorter.
func (g *Group) promiseLease(lease int64) {
	g.promises.until = max(g.promises.until, g.shard.state.now()+lease)
}

// hearLeader renews the promise to the leader that sent m. Each heartbeat renews it. So does the
// first message of a term, because the first lease of a leader begins before its first heartbeat is
// answered.
func (g *Group) hearLeader(m *raftpb.Message) {
	// The leader's clock runs, so it does not depend on this broker's answers.
	g.quiescence.leaderQuiesced = g.quiescence.leaderQuiesced && m.Term < g.hard.Term
	if m.Term < g.hard.Term || m.Type != raftpb.MsgHeartbeat && m.Term == g.promises.term {
		return
	}
	g.promises.term = m.Term
	if m.Reject {
		g.promises.firmTerm = m.Term
	}
	_, lease, stamped := g.stampOf(m.Context)
	g.promiseLease(lease)
	if stamped {
		g.paceBy(lease)
	}
}

// sendPromise adds to a vote how many milliseconds are left of the promise to the old leader,
// rounded up. A duration works without synchronized clocks. Raft does not use the Index of a vote.
func (g *Group) sendPromise(m *raftpb.Message) {
	if left := g.promises.until - g.shard.state.now(); left > 0 && !m.Reject {
		m.Index = uint64((left + int64(time.Millisecond) - 1) / int64(time.Millisecond))
	}
}

// hearPromise records the promise in a vote for this replica.
func (g *Group) hearPromise(m *raftpb.Message) {
	if m.Reject || m.Term != g.hard.Term {
		return
	}
	g.promises.electedIn(m.Term)
	// The time counts from the arrival of the vote, so the wait ends later than the promise. No promise
	// is longer than leaseTicksMax; the extra millisecond is from rounding up.
	left := min(m.Index, uint64(g.longestLease()/int64(time.Millisecond))+1)
	g.promises.waitUntil = max(g.promises.waitUntil, g.shard.state.now()+int64(left)*int64(time.Millisecond))
}

// electedIn discards the promises from votes of earlier terms.
func (p *leasePromises) electedIn(term uint64) {
	if p.waitTerm != term {
		p.waitTerm, p.waitUntil = term, 0
	}
}

// tellReady makes the leader Ready once all promises to earlier leaders have ended, unless it is in
// doubt (doubt). Until the promises have ended, tickGroup calls it again.
func (g *Group) tellReady() {
	g.promises.waiting = g.shard.state.now() < g.promises.waitUntil && !g.shard.cfg.Fault.StaleReads
	if !g.promises.waiting && !g.confirmation.needed {
		g.lead.Ready = true
		g.callLead()
	}
}

// cede ends the lease, because another replica was told to become leader: voters forget their
// promises for it. Answers to heartbeats do not renew the lease until the other replica must have
// become leader, or the message to it was lost.
func (g *Group) cede() {
	g.renewal.ceding = 2 * electionTicks
	g.lease.until.Store(0)
}

// tickCeding ends the time in which another replica may take over. Answers to heartbeats that were
// sent before its end do not count afterwards: the voter may have forgotten its promise since.
func (g *Group) tickCeding() {
	if g.renewal.ceding == 0 {
		return
	}
	if g.renewal.ceding--; g.renewal.ceding == 0 {
		g.renewal.answers, g.renewal.ceded = g.renewal.answers[:0], g.shard.state.now()
	}
}

// refused wakes a quiesced leader after it had to refuse a reader, if the brokers are far apart by
// now. While quiesced, it could not serve readers, since the answers of the brokers arrive too
// late. Groups whose members are that far apart do not quiesce: the members do not agree between
// two heartbeats.
func (g *Group) refused() {
	g.lease.asked.Store(false)
	if g.stopped == nil && g.quiescence.quiesced && g.lead.Leading && g.leaseLength() > g.shortLease() {
		g.wake()
	}
}

// Unconfirmed is Host.Unconfirmed.
func (n *Node) Unconfirmed(id record.PartitionID) bool {
	g := n.shard(id).groups[id]
	if g == nil || n.cfg.Fault.StaleReads || g.lease.holds(n.clock) && g.lease.answersWhileQuiesced(&n.cfg) {
		return false
	}
	if g.lease.tellRefused() {
		_ = n.Do(id, (*Group).refused)
	}
	return true
}

// tellRefused reports whether a quiesced leader has to be told that a reader was refused. One
// message at a time is enough.
func (l *lease) tellRefused() bool { return l.until.Load() == forever && !l.asked.Swap(true) }

// endsPromise reports whether a message shows that the leader that this replica promised to protect
// has transferred its leadership. It ended its lease before, so the promise is void.
//
// A late message of an earlier transfer does not count. The present term alone cannot tell it
// apart: a new leader's first message may have been handled in the same pass, which updates the
// promise at once and the stored term only at its end.
func (g *Group) endsPromise(m *raftpb.Message) bool {
	if !ofTransfer(m) || g.promises.firmTerm == g.promises.term {
		return false
	}
	known := max(g.hard.Term, g.promises.term)
	if m.Type == raftpb.MsgTimeoutNow { // from the leader, in its own term
		return m.Term >= known
	}
	return m.Term > known // from the candidate, in the next term
}

// ofTransfer reports whether a message tells a replica to take over, or requests a vote for it.
func ofTransfer(m *raftpb.Message) bool {
	return m.Type == raftpb.MsgTimeoutNow || m.Type == raftpb.MsgVote && string(m.Context) == transferContext
}
