package cluster

import (
	"slices"

	"go.etcd.io/raft/v3/raftpb"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/internal/record"
)

// HostedBy returns the controller's group on a multiraft.Host, for Config.Raft.
func HostedBy(h Host) Raft { return raftAdapter{h} }

// Host has the methods of a multiraft.Host that the controller calls. A simulated shard has them,
// too.
type Host interface {
	Do(id record.PartitionID, task func(*multiraft.Group)) error
}

type raftAdapter struct{ host Host }

func (h raftAdapter) Do(task func(Proposer)) error {
	return h.host.Do(GroupID(), func(g *multiraft.Group) { task(proposer{g}) })
}

type proposer struct{ g *multiraft.Group }

func (p proposer) Leading() (term uint64, ok bool) {
	l := p.g.Leadership()
	return l.Term, l.Leading && l.Ready
}

func (p proposer) Propose(data []byte) (record.Index, error) { return p.g.Propose(data) }

func (p proposer) ReadIndex(done func(record.Index, error)) { p.g.ReadIndex(done) }

func (p proposer) Members() Members { return membersOf(p.g) }

func (p proposer) Change(cc raftpb.ConfChangeV2) error {
	_, err := p.g.ProposeConfChangeV2(cc)
	return err
}

func (p proposer) Transfer(to uint64) { p.g.Transfer(to, nil) }

// membersOf returns a group's members. It runs on the group's loop.
func membersOf(g *multiraft.Group) Members {
	c := g.ConfState()
	return Members{Voters: c.Voters, Outgoing: c.VotersOutgoing, Learners: slices.Concat(c.Learners, c.LearnersNext), Replicas: g.Members()}
}

func (p proposer) Release(at record.Index, term uint64) {
	p.g.Release(journal.CheckpointMark{Index: at, Term: term})
}

// stateMachine adapts machine to multiraft. Clients of the controller wait for Commit, so
// Replicated and CommittedByOthers are those of Basic.
type stateMachine struct {
	multiraft.BaseStateMachine
	*machine
}

func (s stateMachine) Append(e multiraft.Entry) error {
	return s.machine.Append(e.Index, e.Term, e.Data)
}

func (s stateMachine) Lead(l multiraft.Leadership) { s.machine.Lead(Leadership(l)) }
