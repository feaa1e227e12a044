package tables

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/iceberg/commit"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

const (
	// finalWait bounds the wait for a final commit. It is below the timeouts of Kafka's clients.
	finalWait = 10 * time.Second
	// gapWait bounds the search for the offsets that a table lacks.
	gapWait = 2 * time.Second
	// A broker shows its last gapsMax gaps for gapShown, each with up to gapPartitionsMax partitions.
	// Its log has them all.
	gapsMax, gapPartitionsMax = 10, 8
	gapShown                  = time.Hour
)

// FinalCommit commits the records that wait for a table before an operation takes them away.
//
// Each method takes the operation as a function. If a working table cannot commit, the operation
// does not run, and the error wraps context.DeadlineExceeded, which clients may retry. It runs all
// the same if the table is stopped, or if the topic has tidewater.iceberg.allow.incomplete=true.
// The log and Tables.Problems then name the offsets that the table lacks.
type FinalCommit struct {
	t *Tables

	mu   sync.Mutex
	gaps []gap // the oldest first
}

// gap describes records that a table did not get.
type gap struct {
	at    time.Time
	cause string
}

// Delete runs the deletion of a topic. Records that are acked meanwhile may miss the table.
func (f *FinalCommit) Delete(ctx context.Context, topic *cluster.Topic, do func() error) error {
	if f.t.cfg.Settings(topic).Iceberg.DeleteTable {
		return do()
	}
	return f.before(ctx, topic, "its topic was deleted", do)
}

// Unmount runs the release of a topic that takes no more records.
func (f *FinalCommit) Unmount(ctx context.Context, topic *cluster.Topic, do func() error) error {
	return f.before(ctx, topic, "its topic was unmounted", do)
}

// Trim runs a DeleteRecords that moves the log start of a partition to offset before.
func (f *FinalCommit) Trim(ctx context.Context, id record.PartitionID, before record.Offset, do func() error) error {
	topic := f.t.cfg.View().Topic(id.Topic)
	if end, hasTable := f.t.Pin(id); topic == nil || !hasTable || before <= end {
		return do()
	}
	return f.before(ctx, topic, fmt.Sprintf("the records of partition %d before offset %d were deleted", id.Partition, before), do)
}

// Alter runs a change of a topic's properties that results in next.
func (f *FinalCommit) Alter(ctx context.Context, topic *cluster.Topic, next *topicconfig.Settings, do func() error) error {
	old, now := f.t.cfg.Settings(topic).Iceberg, &next.Iceberg
	switch {
	case !now.On():
		return f.run(ctx, topic, "it was switched off", old.AllowIncomplete || now.AllowIncomplete, do)
	case now.Mode != old.Mode || now.JSONSchema != old.JSONSchema || now.TimeType != old.TimeType || now.Invalid != old.Invalid:
		// The records that wait were written for the old properties. They stay in the log, and the change
		// may be the repair of a failing table, so it runs in any case.
		_, _ = f.commit(ctx, topic)
	}
	return do()
}

func (f *FinalCommit) before(ctx context.Context, topic *cluster.Topic, event string, do func() error) error {
	return f.run(ctx, topic, event, f.t.cfg.Settings(topic).Iceberg.AllowIncomplete, do)
}

func (f *FinalCommit) run(ctx context.Context, topic *cluster.Topic, event string, forced bool, do func() error) error {
	s, err := f.commit(ctx, topic)
	if err == nil && s.Kind == "" {
		return do()
	}
	if err == nil {
		err = errors.New(s.Cause)
	}
	ident := f.t.tableOf(topic)
	// Below this level the property cannot be set, and tables commit every few seconds.
	forced = forced || f.t.cfg.View().FeatureLevel() < cluster.LevelTablesOnDemand
	if s.Kind != stallStopped && !forced {
		return retriable(fmt.Sprintf("table %s lacks records of topic %s, so nothing was changed: %v. "+
			"Try again, or set tidewater.iceberg.allow.incomplete=true on the topic to continue without them", ident, topic.Name, err))
	}
	missing := f.missing(ctx, topic) // afterwards the log no longer says
	if failed := do(); failed != nil || len(missing) == 0 {
		return failed
	}
	f.t.cfg.Log.Warn("table lacks records that were waiting for it", "table", ident.String(), "when", event, "offsets", strings.Join(missing, ", "), "cause", err)
	if len(missing) > gapPartitionsMax {
		missing = append(missing[:gapPartitionsMax], "and more (see the broker's log)")
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.gaps = append(f.gaps[max(len(f.gaps)+1-gapsMax, 0):],
		gap{time.Now(), fmt.Sprintf("table %s lacked records when %s: %s", ident, event, strings.Join(missing, ", "))})
	return nil
}

// retriable is an error that the Kafka API answers with REQUEST_TIMED_OUT.
type retriable string

func (e retriable) Error() string { return string(e) }
func (retriable) Unwrap() error   { return context.DeadlineExceeded }

func (f *FinalCommit) commit(ctx context.Context, topic *cluster.Topic) (stall, error) {
	ctx, cancel := withPartOfTime(ctx, finalWait)
	defer cancel()
	return f.t.catchUp(ctx, topic.ID, commit.Demand{Final: true})
}

// withPartOfTime limits a step, and leaves the operation at least half of the time that it has.
func withPartOfTime(ctx context.Context, most time.Duration) (context.Context, context.CancelFunc) {
	if deadline, ok := ctx.Deadline(); ok {
		most = min(most, time.Until(deadline)/2)
	}
	return context.WithTimeout(ctx, most)
}

// missing describes the offsets that a topic's table lacks, by partition. If the bucket or a leader
// does not answer, it names too many and never too few.
func (f *FinalCommit) missing(ctx context.Context, topic *cluster.Topic) (missing []string) {
	ctx, cancel := withPartOfTime(ctx, gapWait)
	defer cancel()
	goal, _ := f.t.leaders.goal(ctx, topic.ID)
	var marks map[int32]commit.Mark
	if table, err := f.t.Catalog().LoadTable(ctx, f.t.tableOf(topic)); err == nil {
		offsets, _ := commit.ParseOffsets(table.Metadata.Properties()[commit.PropertyOffsets])
		marks = EndsOf(&offsets, topic.ID)
	}
	for n := range int32(len(topic.Partitions)) {
		id := record.PartitionID{Topic: topic.ID, Partition: n}
		from := marks[n].End
		if marks == nil {
			from, _ = f.t.Pin(id)
		}
		if o, known := goal[id]; !known {
			missing = append(missing, fmt.Sprintf("partition %d from offset %d", n, from))
		} else if from = max(from, o.LogStart); from < o.LastStable {
			missing = append(missing, fmt.Sprintf("partition %d offsets %d to %d", n, from, o.LastStable-1))
		}
	}
	return missing
}

func (f *FinalCommit) problems(now time.Time) (out []problem.Problem) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.gaps = slices.DeleteFunc(f.gaps, func(g gap) bool { return now.Sub(g.at) > gapShown })
	for _, g := range f.gaps {
		out = append(out, problem.Problem{Cause: g.cause,
			Remedy: "if the table needs them, switch it on again, or mount or restore the topic. This message ends after an hour"})
	}
	return out
}
