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

// delayedCommits has the appends without entries that wait for entries or a tick.
type delayedCommits struct {
	messages []raftpb.Message // at most one for each member
	proposed int              // counts the proposals in this tick
	busy     bool             // such messages wait at present
	prompt   bool             // GroupConfig.Prompt: they never wait
}

// putsOff reports whether a message waits for the next entries to the same member. Only appends
// without entries wait. A newer append replaces the one that waits, because its commit index is at
// least as high. Commits of changes of members do not wait.
func (g *Group) putsOff(m *raftpb.Message) bool {
	if m.Type != raftpb.MsgApp {
		return false
	}
	g.delayed.messages = slices.DeleteFunc(g.delayed.messages, func(o raftpb.Message) bool { return o.To == m.To })
	if len(m.Entries) > 0 || !g.delayed.busy || g.removed || len(g.unsettled) > 0 {
		return false
	}
	g.delayed.messages = append(g.delayed.messages, *m)
	return true
}

// tickBusy sends the messages that waited, and determines whether the group is busy.
func (g *Group) tickBusy() {
	g.delayed.busy, g.delayed.proposed = g.delayed.proposed >= busyProposals && !g.delayed.prompt, 0
	for i := range g.delayed.messages {
		g.shard.pass(g, g.delayed.messages[i])
	}
	g.delayed.messages = g.delayed.messages[:0]
}
