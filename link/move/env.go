package move

import (
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/internal/record"
	"tidewater/link/verify"
	"tidewater/schema/serde"
)

// Partition names a partition on both sides.
type Partition struct {
	Topic string
	Index int32
}

func (p Partition) String() string { return fmt.Sprintf("%s-%d", p.Topic, p.Index) }

// Log has the offsets of a partition's leader. End includes records above the high watermark, so
// Stable equals End only if all records are replicated and no transaction is open.
type Log struct{ Start, Stable, End int64 }

// Topic is the state of a topic on one side, or the reason why it is unknown.
type Topic struct {
	ID   record.TopicID
	Logs []Log // by partition
	Err  error
}

// Property is a property of a topic. If the topic has its Own value, that hides Inherited.
type Property struct {
	Value, Inherited string
	Own              bool
}

// Properties are those of one topic, by name.
type Properties map[string]Property

// Cluster reads one side of a link. A map has an entry for each topic of the call.
type Cluster interface {
	Topics(names []string) (map[string]Topic, error)
	Properties(names []string) (map[string]Properties, error)
	// Fetch reads with read_committed, from the leader that Topics has found.
	Fetch(p Partition, offset int64) (*kmsg.FetchResponseTopicPartition, error)
}

// Source also changes the source. It never repeats a write, and ends each within WriteTimeout.
type Source interface {
	Cluster
	// Blocked returns whether some, and whether all, running brokers of the replicas report the block.
	Blocked(names []string) (some, all bool, err error)
	// SetBlockProperties sets the properties of Block by topic, and deletes those without a value.
	SetBlockProperties(values map[string]map[string]string, validateOnly bool) error
	// CheckWrites checks the rights for records and markers, without writing any.
	CheckWrites(names []string) error
	NewProducerID() (int64, error)
	Produce(p Partition, b record.Batch) (base int64, err error)
	// Fill appends n abort markers, and returns the log's end afterwards.
	Fill(p Partition, n, producerID int64, coordinatorEpoch int32) (end int64, err error)
}

// Host is what a move needs of this cluster, apart from its records.
type Host interface {
	// Store replaces mirrors, all or none, if they still have their revisions.
	Store([]cluster.Mirror) error
	// Fence returns when no leader appends under an older state of the mirrors.
	Fence([]*cluster.Mirror) error
	// SaveToBucket returns when the bucket has what Store has stored.
	SaveToBucket() error
	// CopyRest copies groups, schemas and ACLs. No copied offset is ever above its log's end.
	CopyRest() error
	// MissingSchemas returns the schemas of this cluster that the source's registry lacks.
	MissingSchemas() (map[serde.Ref]bool, error)
	// GroupCommits returns a write for each group whose offsets the source lacks. It fails if the
	// source would refuse one.
	GroupCommits([]*cluster.Mirror) ([]func() error, error)
	// ReleaseGroups lets the source's offsets replace those that clients have committed here.
	ReleaseGroups([]*cluster.Mirror) error
}

// Env is the world of a move.
type Env struct {
	Source Source
	Local  Cluster
	Host   Host
	Now    func() time.Time
	// Each calls do for 0 to n-1, possibly at the same time, and joins the errors.
	Each func(n int, do func(i int) error) error
}

type refusal struct{ error }

// Refuse returns an error that waiting does not cure. It undoes a move at once.
func Refuse(format string, args ...any) error { return refusal{fmt.Errorf(format, args...)} }

// Refused reports whether an error comes from Refuse, or from the content of a log.
func Refused(err error) bool {
	return errors.As(err, new(refusal)) || errors.As(err, new(*verify.Difference)) || errors.Is(err, verify.ErrUnreadable)
}

// Names returns the names of mirror topics.
func Names(mirrors []*cluster.Mirror) (names []string) {
	for _, m := range mirrors {
		names = append(names, m.Name)
	}
	return names
}

// Pair is a partition with its logs on both sides.
type Pair struct {
	Partition
	Mirror        *cluster.Mirror
	Source, Local Log
}

// switchedAt returns the offset at which the writers last changed sides; 0 in a newer partition.
func switchedAt(m *cluster.Mirror, partition int) int64 {
	if partition >= len(m.Ends) {
		return 0
	}
	return int64(m.Ends[partition])
}

// Pairs reads the offsets of all partitions, if both sides have the same topics and partitions.
func (e Env) Pairs(mirrors []*cluster.Mirror) (pairs []Pair, _ error) {
	// This side is read first, so that a mirror never seems to be ahead of its source.
	local, err := e.Local.Topics(Names(mirrors))
	if err != nil {
		return nil, err
	}
	source, err := e.Source.Topics(Names(mirrors))
	if err != nil {
		return nil, err
	}
	for _, m := range mirrors {
		here, there := local[m.Name], source[m.Name]
		switch err := errors.Join(here.Err, there.Err); {
		case err != nil:
			return nil, err
		case recreated(m, there):
			return nil, Refuse("the source has deleted topic %s and created it again: leave it out", m.Name)
		case len(here.Logs) != len(there.Logs):
			return nil, Refuse("topic %s has %d partitions here and %d at the source: add the missing ones, or wait until the mirror has them",
				m.Name, len(here.Logs), len(there.Logs))
		}
		for i := range here.Logs {
			pairs = append(pairs, Pair{Partition{m.Name, int32(i)}, m, there.Logs[i], here.Logs[i]})
		}
	}
	return pairs, nil
}

func recreated(m *cluster.Mirror, t Topic) bool {
	return !m.SourceID.IsZero() && !t.ID.IsZero() && t.ID != m.SourceID
}

func consume(c Cluster, p Partition, from, end int64) verify.Consumer {
	return verify.Consumer{From: from, End: end, Fetch: func(offset int64) (*kmsg.FetchResponseTopicPartition, error) { return c.Fetch(p, offset) }}
}

// Comparison prepares a comparison of the offsets that both sides have.
func (e Env) Comparison(p Pair, source, local Properties) *verify.Comparison {
	const day = 24 * 60 * 60 * 1000
	return &verify.Comparison{
		Source: consume(e.Source, p.Partition, 0, p.Source.Stable), Local: consume(e.Local, p.Partition, 0, p.Local.Stable),
		From: max(p.Source.Start, p.Local.Start), End: min(p.Source.Stable, p.Local.Stable),
		Compacted:           source.hasPolicy("compact") || local.hasPolicy("compact"),
		TombstonesExpiredMs: e.Now().UnixMilli() - min(source.number("delete.retention.ms", day), local.number("delete.retention.ms", day)),
		Restamped:           switchedAt(p.Mirror, int(p.Index)),
	}
}
