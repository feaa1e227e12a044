package multiraft

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"
)

// Fewer messages that only report a commit.
//
// Every append message contains the commit index. When it advances, Raft also sends an append
// without entries, which is answered like any other. With three replicas that is half of all
// messages.
//
// In a busy group this message waits, because the next entries will report the same a few
// milliseconds later. If there are none, the next tick sends it. No client of the partition waits
// for it: the leader answers clients, and followers only write committed entries to segments. Where
// a client does wait for a follower, GroupConfig.Prompt turns this off.

// busyProposals is the number of proposals in one tick from which on a group counts as busy.
const busyProposals = 2

// putsOff reports whether a message waits for the next entries to the same member. Only appends
// without entries wait. A newer append replaces the one that waits, because its commit index is at
// least as high. Commits of changes of members do not wait.
func (g *Group) putsOff(m *raftpb.Message) bool {
	if m.Type != raftpb.MsgApp {
		return false
	}
	g.putOff = slices.DeleteFunc(g.putOff, func(o raftpb.Message) bool { return o.To == m.To })
	if len(m.Entries) > 0 || !g.busy || g.removed || len(g.unsettled) > 0 {
		return false
	}
	g.putOff = append(g.putOff, *m)
	return true
}

// tickBusy sends the messages that waited, and determines whether the group is busy.
func (g *Group) tickBusy() {
	g.busy, g.proposed = g.proposed >= busyProposals && !g.prompt, 0
	for i := range g.putOff {
		g.shard.pass(g, g.putOff[i])
	}
	g.putOff = g.putOff[:0]
}
