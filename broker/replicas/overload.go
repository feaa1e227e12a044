package replicas

import (
	"fmt"
	"slices"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
)

// overloadShownAfter is how long clients are slowed before that is a problem.
const overloadShownAfter = time.Minute

// Admit precedes a proposal that a client causes on a broker, in any of its directories. It waits
// if that broker's Raft loops are congested and the client is among the busiest.
func (ds *Dirs) Admit(c fair.Client, node int32) {
	if node != ds.cfg.Node {
		time.Sleep(ds.all[0].Host.PeerDelay(c, node))
		return
	}
	for _, d := range ds.all {
		time.Sleep(d.Host.ProposalDelay(c))
	}
}

// TrySteps is multiraft.Host.TrySteps for work that slows the loops of all directories.
func (ds *Dirs) TrySteps(c fair.Client, steps float64) bool {
	return !slices.ContainsFunc(ds.all, func(d *Dir) bool { return !d.Host.TrySteps(c, steps) })
}

// admit is Dirs.Admit for a partition in d. A follower counts only if each majority needs it.
// Otherwise one slow broker would slow the producers of the whole cluster.
func (ps *Set) admit(c fair.Client, d *Dir, id record.PartitionID) {
	time.Sleep(d.Host.ProposalDelay(c))
	if p := ps.view().PartitionOf(id); p != nil && len(p.Replicas) == 2 {
		for _, r := range p.Replicas {
			if r.Node != ps.cfg.Node {
				ps.dirs.Admit(c, r.Node)
			}
		}
	}
}

// OverloadProblems names the brokers whose congestion has slowed this broker's clients for long.
func (ds *Dirs) OverloadProblems() (out []problem.Problem) {
	var nodes []int32
	for _, d := range ds.all {
		nodes = append(nodes, d.Host.Overloaded(overloadShownAfter)...)
	}
	slices.Sort(nodes)
	for _, node := range slices.Compact(nodes) {
		out = append(out, problem.Problem{
			Cause:  fmt.Sprintf("replication on broker %d is overloaded: the busiest clients have been slowed for over a minute", node),
			Remedy: "let producers send larger batches (linger.ms) to fewer partitions, or add cores or brokers"})
	}
	return out
}
