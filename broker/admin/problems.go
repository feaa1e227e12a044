package admin

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
	"tidewater/internal/phrase"
)

// Problem is a problem.Problem of one of the cluster's brokers.
type Problem struct {
	Broker int32       `json:"broker"` // the one that reports it
	Kind   ProblemKind `json:"kind"`
	Cause  string      `json:"cause"`
	Remedy string      `json:"remedy"`
}

// ProblemKind is what a problem is about: the label of tidewater_problems.
type ProblemKind string

// The kinds of problems. A new one that a Source reports also needs its place in sourceKinds.
const (
	ProblemDisk   ProblemKind = "disk"
	ProblemBucket ProblemKind = "bucket"
	ProblemTable  ProblemKind = "table"
	// ProblemPolicy is about a topic whose policy cannot be applied, or whose masks miss a field.
	ProblemPolicy ProblemKind = "policy"
	// ProblemReplica is reported by the leaders, and by read replicas about themselves.
	ProblemReplica ProblemKind = "replica"
	// ProblemCertificate is about a certificate that ends soon.
	ProblemCertificate ProblemKind = "certificate"
	// ProblemSecurity is about an address that is open to everyone who reaches it, or about a keytab
	// that cannot be used.
	ProblemSecurity ProblemKind = "security"
	// ProblemAuditLog is about audit events that wait for their topic.
	ProblemAuditLog ProblemKind = "audit-log"
	// ProblemRestore is about what a restore, a promote or an unmount has left to do.
	ProblemRestore ProblemKind = "restore"
	// ProblemTransform is about a transform that has stopped, or is far behind its input.
	ProblemTransform ProblemKind = "transform"
	// ProblemLink is about a cluster link that fails, or has topics that do not follow its source.
	ProblemLink ProblemKind = "link"
	// ProblemDeadLetters is a share group whose dead letters cannot be written.
	ProblemDeadLetters ProblemKind = "dead-letters"
	// ProblemMemory is about a broker that is short of memory, or has a nearly full pool.
	ProblemMemory ProblemKind = "memory"
	// ProblemCoordinator is about a client whose offset commits and transactions are slowed.
	ProblemCoordinator ProblemKind = "coordinator"
	// ProblemUnanswered is about a broker that is up and does not report its problems.
	ProblemUnanswered ProblemKind = "unanswered"

	// problemOpenPort carries open ports between brokers, among the problems.
	problemOpenPort ProblemKind = "open-port"
)

// sourceKinds are the kinds that sources report, in the order in which a status lists them.
var sourceKinds = []ProblemKind{
	ProblemDisk, ProblemBucket, ProblemTable, ProblemReplica, ProblemCertificate, ProblemSecurity, ProblemRestore, ProblemAuditLog,
	ProblemTransform, ProblemLink, ProblemPolicy, ProblemDeadLetters, ProblemMemory, ProblemCoordinator,
}

// OpenPort is an address that other machines can use without a login. An operator may want that, on
// a private network. So it is no problem for an alert, and the cluster's status has its own list of
// them.
type OpenPort struct {
	Broker  int32  `json:"broker"`
	Setting string `json:"setting"` // the setting with the address, such as "kafka-addr 0.0.0.0:9092"
}

// Source finds problems of one kind on this broker. A kind may have any number of sources. Every
// status and every scrape calls Find, so it only looks at what is known: it does not wait for a
// disk, the network or the bucket.
type Source struct {
	Kind ProblemKind
	Find func(now time.Time) []problem.Problem
}

// Timeless returns a Source whose problems do not depend on the time.
func Timeless(kind ProblemKind, find func() []problem.Problem) Source {
	return Source{Kind: kind, Find: func(time.Time) []problem.Problem { return find() }}
}

// PlaintextAllowed finds the problem of a broker with rpc-allow-plaintext. stats are those of its
// network.
func PlaintextAllowed(stats func() peer.Stats) func(time.Time) []problem.Problem {
	return func(time.Time) []problem.Problem {
		p := problem.Problem{Cause: "rpc-allow-plaintext is on: everyone who reaches rpc-addr can read all records and become administrator",
			Remedy: "all connections from other brokers use TLS now; " +
				"if all brokers have a certificate, remove the option from one broker after the other, and restart each"}
		if nodes := stats().Plaintext; len(nodes) > 0 {
			p.Remedy = fmt.Sprintf("set rpc-cert, rpc-key and rpc-ca on the brokers that still connect without TLS (%s); "+
				"when all have them, remove the option", strings.Trim(fmt.Sprint(nodes), "[]"))
		}
		return []problem.Problem{p}
	}
}

// Problems collects what is wrong in the cluster.
type Problems struct {
	Node    int32 // this broker
	Sources []Source
	// OpenPorts returns the settings of this broker's open ports, as OpenPort.Setting.
	OpenPorts func() []string
	// Network is nil in a cluster of one. Others are the other brokers of the cluster.
	Network rpc.Network
	Others  func() []int32
}

const (
	// problemsMax bounds the problems of each kind that a broker reports, and problemTextMax the
	// bytes of a cause or a remedy.
	problemsMax    = 20
	problemTextMax = 1000
	// problemsTimeout bounds the wait for the other brokers' problems.
	problemsTimeout = 2 * time.Second
)

// Cluster returns the problems of all brokers that are up, by broker, and their open ports.
func (ps *Problems) Cluster(ctx context.Context) (problems []Problem, open []OpenPort) {
	problems, open = []Problem{}, []OpenPort{} // JSON shows empty lists
	for _, p := range ps.all(ctx) {
		if p.Kind == problemOpenPort {
			open = append(open, OpenPort{Broker: p.Broker, Setting: p.Cause})
		} else {
			problems = append(problems, p)
		}
	}
	return problems, open
}

// all asks the other brokers for their problems and adds this broker's. A broker that does not
// answer in time is a problem itself.
func (ps *Problems) all(ctx context.Context) []Problem {
	all := ps.own(time.Now())
	if ps.Network == nil {
		return all
	}
	ctx, stop := context.WithTimeout(ctx, problemsTimeout)
	defer stop()
	for r := range rpc.Problems.AskAll(ctx, ps.Network, ps.Others(), rpc.None{}) {
		if r.Err != nil {
			all = append(all, Problem{Broker: r.Node, Kind: ProblemUnanswered,
				Cause:  phrase.Shorten(fmt.Sprintf("broker %d does not report its problems: %v", r.Node, r.Err), problemTextMax),
				Remedy: fmt.Sprintf("ask it with 'tidewater cluster status --admin', and see the log of broker %d", r.Node)})
		}
		for _, p := range r.Answer {
			all = append(all, Problem{Broker: r.Node, Kind: ProblemKind(p.Kind), Cause: p.Cause, Remedy: p.Remedy})
		}
	}
	slices.SortStableFunc(all, func(x, y Problem) int { return cmp.Or(cmp.Compare(x.Broker, y.Broker), cmp.Compare(x.Kind, y.Kind)) })
	return all
}

// Answer answers rpc.Problems: another broker asks for the problems of this one.
func (ps *Problems) Answer() (out []rpc.Problem) {
	for _, p := range ps.own(time.Now()) {
		out = append(out, rpc.Problem{Kind: string(p.Kind), Cause: p.Cause, Remedy: p.Remedy})
	}
	return out
}

// own are this broker's problems and open ports.
func (ps *Problems) own(now time.Time) (all []Problem) {
	for _, kind := range sourceKinds {
		all = append(all, ps.find(kind, now)...)
	}
	var open []problem.Problem
	for _, setting := range ps.OpenPorts() {
		open = append(open, problem.Problem{Cause: setting, Remedy: fmt.Sprintf("%s is open to other machines without a login; see docs/security.md", setting)})
	}
	return append(all, ps.bounded(problemOpenPort, open)...)
}

// find returns this broker's problems of one kind.
func (ps *Problems) find(kind ProblemKind, now time.Time) []Problem {
	var found []problem.Problem
	for _, s := range ps.Sources {
		if s.Kind == kind {
			found = append(found, s.Find(now)...)
		}
	}
	return ps.bounded(kind, found)
}

// bounded returns the first problemsMax of this broker's problems of one kind, with texts of
// bounded length.
func (ps *Problems) bounded(kind ProblemKind, found []problem.Problem) []Problem {
	if more := len(found) - problemsMax; more > 0 {
		found = append(slices.Clone(found[:problemsMax]),
			problem.Problem{Cause: fmt.Sprintf("%d more problems like these", more), Remedy: "see the broker's log"})
	}
	all := make([]Problem, len(found))
	for i, p := range found {
		all[i] = Problem{Broker: ps.Node, Kind: kind, Cause: phrase.Shorten(p.Cause, problemTextMax), Remedy: phrase.Shorten(p.Remedy, problemTextMax)}
	}
	return all
}

// Metrics count this broker's problems, 0 for a kind without any: one rule of an alert covers all.
func (ps *Problems) Metrics() metrics.Family {
	return metrics.Gauges("problems", "Problems of this broker that stop users or will soon; 'tidewater cluster status' says what they are and what to do.",
		[]string{"kind"}, func() []metrics.Sample {
			now := time.Now()
			out := make([]metrics.Sample, len(sourceKinds))
			for i, kind := range sourceKinds {
				out[i] = metrics.Of(float64(len(ps.find(kind, now))), string(kind))
			}
			return out
		})
}
