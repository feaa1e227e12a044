package multiraft

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/internal/record"
)

// Answering producers before any disk has the entry (write.caching).
//
// An entry is replicated when a majority of the replicas has it in memory. The machine can then
// answer producers that do not wait for disks. Nothing else depends on it: Raft's acknowledgements,
// commits and readers wait for the flush.
//
//	leader                                        follower
//	  ├─ AskReplicated: append, marked "held" ─────►│ adds the entries to its log in memory
//	  │◄───────────── heartbeat "held", last index ─┤ queues them for its journal
//	  │ Replicated, once a majority has them        │
//	  │◄──────────────────── Raft's acknowledgement ┤ flushed
//	  │ CommittedByOthers or Commit                 │
//
// A replica with an entry in memory does not vote for a candidate without it, as if the entry were
// on disk. So such an entry is lost only if a majority elects a leader without it, and each member
// of that majority never had the entry, or crashed before it flushed it. replicatedAheadMax limits
// how much can be lost that way.

// replicatedContext marks the append messages that request a report, and the heartbeats that carry
// the report. Both are handled before Raft gets a message.
const replicatedContext = "held"

// replicatedAheadMax limits the uncommitted bytes of a group. Above it, AskReplicated does nothing,
// and producers wait for the commit. This happens when disks are slow or hang.
const replicatedAheadMax = 4 << 20

// replication is what a leader knows about its followers' memory in its term.
type replication struct {
	wanted   uint64     // the newest entry that the machine asked about
	reported uint64     // the last entry that was reported to the machine
	reports  []inMemory // what the followers reported
}

// inMemory is the last entry of this term's log that a replica reported to have in memory.
type inMemory struct{ replica, index uint64 }

// AskReplicated requests a call of StateMachine.Replicated once an entry that this leader proposed
// is in the memory of a majority. In a group of one that is at once. The call may never come;
// Commit comes in any case.
func (g *Group) AskReplicated(index record.Index) {
	if g.stopped != nil || !g.lead.Leading || g.uncommitted > replicatedAheadMax {
		return
	}
	// Reports count only for entries of the leader's own term (see hearReplicated).
	if term, err := g.log.Term(uint64(index)); err != nil || term != g.lead.Term {
		return
	}
	if g.replication == nil {
		g.replication = &replication{}
	}
	h := g.replication
	// A producer that sends a batch again asks about an entry that was already reported.
	if h.wanted = max(h.wanted, uint64(index)); uint64(index) <= h.reported {
		g.machine.Replicated(index)
		return
	}
	g.tellReplicated()
}

// asksReplicated reports whether the next append messages are marked: the machine waits for an
// entry that is neither reported nor committed.
func (g *Group) asksReplicated() bool {
	return g.replication != nil && g.replication.wanted > max(g.replication.reported, g.applied)
}

// reportReplicated reports to the leader which entries this replica has in memory. responses are
// Raft's acknowledgements, which wait for a flush. They contain the index that the leader will
// count as durable; the report names the same index earlier.
func (g *Group) reportReplicated(responses []raftpb.Message) {
	if !g.askedReplicated {
		return
	}
	g.askedReplicated = false
	// Find the newest acknowledgement to the current leader.
	var last *raftpb.Message
	for i := range responses {
		m := &responses[i]
		if m.Type == raftpb.MsgAppResp && !m.Reject && m.To != g.replica && m.Term == g.hard.Term && (last == nil || m.Index > last.Index) {
			last = m
		}
	}
	if last == nil {
		return
	}
	// Report only an entry of the leader's term. Then both logs are the same up to this index (Log
	// Matching), and the leader need not compare more. The leader checks the term again
	// (hearReplicated).
	if term, err := g.log.Term(last.Index); err == nil && term == last.Term {
		g.shard.send(g, raftpb.Message{Type: raftpb.MsgHeartbeat, From: g.replica, To: last.To, Term: last.Term,
			Index: last.Index, LogTerm: term, Context: []byte(replicatedContext)})
	}
}

// hearReplicated records a follower's report.
func (g *Group) hearReplicated(m *raftpb.Message) {
	h := g.replication
	// Ignore reports from other terms, and about entries from other terms. As for Raft's commits, an
	// older entry can still be replaced although a majority has it.
	if h == nil || !g.lead.Leading || m.Term != g.lead.Term || m.LogTerm != m.Term {
		return
	}
	i := slices.IndexFunc(h.reports, func(s inMemory) bool { return s.replica == m.From })
	if i < 0 {
		i = len(h.reports)
		h.reports = append(h.reports, inMemory{replica: m.From})
	}
	// Messages can arrive out of order. Within a term the follower's log only grows.
	h.reports[i].index = max(h.reports[i].index, m.Index)
	g.tellReplicated()
}

// tellReplicated calls Replicated if more of the requested entries are in the memory of a majority.
func (g *Group) tellReplicated() {
	h := g.replication
	end := min(h.majorityEnd(g, g.conf.Voters), h.wanted)
	// A joint configuration needs a majority of both sets of voters.
	if len(g.conf.VotersOutgoing) > 0 {
		end = min(end, h.majorityEnd(g, g.conf.VotersOutgoing))
	}
	if reported := max(h.reported, g.applied); end > reported {
		g.shard.stats.replicatedTold.Add(int64(end - reported))
		h.reported = end
		g.machine.Replicated(record.Index(end))
	}
}

// majorityEnd returns the last entry that a majority of the voters has in memory.
func (h *replication) majorityEnd(g *Group, voters []uint64) uint64 {
	if g.shard.cfg.Fault.ReplicatedAlone {
		return g.log.last()
	}
	if len(voters) == 0 {
		return 0
	}
	// Groups have few voters, so this array avoids an allocation for each report.
	var few [8]uint64
	ends := few[:0]
	for _, id := range voters {
		end := uint64(0)
		if id == g.replica {
			end = g.log.last()
		} else if i := slices.IndexFunc(h.reports, func(s inMemory) bool { return s.replica == id }); i >= 0 {
			end = h.reports[i].index
		}
		ends = append(ends, end)
	}
	slices.Sort(ends)
	// n/2+1 voters are a majority. In ascending order the last n/2+1 of them have at least this index.
	return ends[len(ends)-(len(ends)/2+1)]
}
