package multiraft

import (
	"cmp"
	"fmt"
	"slices"

	"tidewater/internal/record"
)

// What a group does when the heartbeats between brokers show that a broker is lost, or cannot be
// reached from here. This is earlier than Raft's own timeouts, and works the same for groups that
// were quiesced.
//
//	the lost broker had   this replica is   it
//	the leader            a follower        forgets the leader, and campaigns when it is its turn
//	a follower            the leader        goes on; without a majority of live brokers it is not
//	                                        Ready until a majority has confirmed its term

// losePeer handles the loss of a broker for one group.
func (g *Group) losePeer(node int32) {
	g.handle()
	if g.stopped != nil {
		return
	}
	// A follower starts an election only if it lost its leader.
	if !g.lead.Leading {
		if g.soft.Lead != 0 && g.lead.Leader == node {
			g.loseLeader(0)
		}
		return
	}
	// A leader has Raft send the lost member one append at a time until it answers.
	member := false
	for _, id := range members(&g.conf) {
		if g.brokerOf(id) == node {
			member = true
			g.node.ReportUnreachable(id)
		}
	}
	if !member {
		return
	}
	g.endTransferTo(node)
	// Without a majority, the others may elect another leader and never tell this one. notDown, not
	// isUp: a broker without a report yet is no reason to doubt.
	if !g.majorityUp(g.shard.notDown) && !g.shard.cfg.Fault.StaleReads {
		g.doubt()
	}
}

func (g *Group) endTransferTo(node int32) {
	if g.transfer != nil && g.brokerOf(g.transfer.to) == node {
		g.endTransfer(fmt.Errorf("%w: group %s: broker %d is down", ErrTransfer, g.id, node))
	}
}

// doubt makes a leader not Ready until a majority has confirmed its term. Then it may serve readers
// again.
func (g *Group) doubt() {
	g.wake()
	// Each doubt needs a confirmation of its own: one that was requested earlier says nothing about the
	// time since.
	g.confirmation.round++
	g.confirmation.needed = true
	if g.lead.Ready {
		g.lead.Ready = false
		g.callLead()
	}
	g.askMajority()
}

// askMajority ends the doubt when a majority confirms this leader. Nothing else ends it in the same
// term, in particular no commit: the answers that led to it may have been on their way for long.
func (g *Group) askMajority() {
	term, doubts := g.lead.Term, g.confirmation.round
	g.confirmation.asked = true
	g.ReadIndex(func(_ record.Index, err error) {
		// The answer may come in a later term, or after another doubt.
		if !g.lead.Leading || g.lead.Term != term || g.confirmation.round != doubts {
			return
		}
		// With too many reads in the queue, tickGroup asks again.
		if g.confirmation.asked = false; err != nil {
			return
		}
		g.confirmation.needed = false
		// A new leader also needs a committed entry of its term (apply).
		if committed, err := g.log.Term(g.applied); err == nil && committed == term {
			g.tellReady()
		}
	})
}

// lateNoticeTicks delays the election in a quiesced group whose leader's broker looks down
// (wakeSome). The leader may be alive and only disconnected from here. It can notice that so much
// later than its followers, since the brokers exchange heartbeats every 100 ms.
const lateNoticeTicks = 3

// loseLeader makes a follower forget its leader at once, and schedules an election after the given
// ticks. The replicas of a group try one after the other (rank), so that they do not split the
// votes.
func (g *Group) loseLeader(after int) {
	g.wake()
	// A Raft follower that heard its leader a short time ago refuses to vote for others
	// (CheckQuorum). So it has to forget the leader first.
	if err := g.node.ForgetLeader(); err != nil {
		return
	}
	// Raft may have something ready now, so the shard has to look at this group.
	g.unseen = true
	g.shard.touch(g)
	// The first in turn need not wait for a tick. A replica that is not a live voter (rank -1) does not
	// try.
	if rank := g.rank(); rank+after == 0 {
		g.tries++
		g.campaign()
	} else if rank >= 0 {
		g.campaignAfter(after + rank*staggerTicks)
	}
}

// rank returns this replica's turn among the voters whose brokers are not down, or -1 if it is no
// voter.
func (g *Group) rank() int {
	up := slices.DeleteFunc(slices.Clone(g.conf.Voters), func(id uint64) bool {
		return id != g.replica && !g.shard.notDown(g.brokerOf(id))
	})
	if g.order != nil {
		order := g.order()
		// The preferred order comes first. Index returns -1 for replicas that are not in it, which is the
		// largest uint: they come last.
		turn := func(id uint64) uint { return uint(slices.Index(order, id)) }
		slices.SortStableFunc(up, func(a, b uint64) int { return cmp.Compare(turn(a), turn(b)) })
		return slices.Index(up, g.replica)
	}
	slices.Sort(up)
	at := slices.Index(up, g.replica)
	if at < 0 {
		return -1
	}
	// Each group begins with another replica, so that the leaders of a lost broker are spread over the
	// others.
	return (at + shardOf(g.id, len(up))) % len(up)
}

// earlyTries limits how often a replica starts an election before Raft's timeout while there is no
// leader. Raft's timeouts are random, these attempts are not. Without a limit they could split the
// votes forever, and keep a replica with a longer log from trying at all.
const earlyTries = 2

// campaignAfter schedules an election in some ticks, before Raft's timeout. An election that is
// scheduled already stays as it is.
func (g *Group) campaignAfter(ticks int) {
	if g.campaignIn == 0 && g.tries < earlyTries {
		g.tries++
		g.campaignIn = ticks
	}
}

func (g *Group) tickCampaign() {
	if g.campaignIn == 0 {
		return
	}
	if g.campaignIn--; g.campaignIn == 0 {
		g.campaign()
	}
}

// campaign starts an election, unless there is a leader on a live broker.
func (g *Group) campaign() {
	if g.soft.Lead != 0 && g.shard.notDown(g.brokerOf(g.soft.Lead)) {
		return
	}
	if err := g.node.Campaign(); err == nil {
		g.unseen = true
		g.shard.touch(g)
	}
}
