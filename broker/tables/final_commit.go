package tables

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/iceberg/commit"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
)

const (
	// finalWait bounds the wait for a final commit. With gapWait it is below 10 s, after which some
	// clients give up a request that has no timeout of its own.
	finalWait = 7 * time.Second
	// forcedWaitMin is the least time for a commit whose failure would not stop the operation.
	forcedWaitMin = 3 * time.Second
	// finalPause is the pause between two looks at an open transaction.
	finalPause = 500 * time.Millisecond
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
	// goals is not that of Tables, because a final commit needs a turn of both.
	goals goalLimit

	mu   sync.Mutex
	gaps []missingRecords // the oldest first
}

// missingRecords describes records that a table did not get.
type missingRecords struct {
	at    time.Time
	cause string
}

// recordRemoval is an operation that takes records from a table.
type recordRemoval struct {
	topic *cluster.Topic
	event string // for messages
	do    func() error
	// trimmed and before are those of a DeleteRecords. before is 0 for an operation on all records.
	trimmed int32
	before  record.Offset
	forced  bool
}

// end returns the end of what the operation takes from a partition with these offsets.
func (r *recordRemoval) end(partition int32, o logio.Offsets) record.Offset {
	switch {
	case r.before == 0:
		return o.HighWatermark
	case partition == r.trimmed:
		return r.before
	}
	return 0
}

// Delete runs the deletion of a topic. Records that are acked meanwhile may miss the table.
func (f *FinalCommit) Delete(ctx context.Context, topic *cluster.Topic, do func() error) error {
	if f.t.cfg.Settings(topic).Iceberg.DeleteTable {
		return do()
	}
	return f.run(ctx, &recordRemoval{topic: topic, event: "its topic was deleted", do: do})
}

// Unmount runs the release of a topic that takes no more records.
func (f *FinalCommit) Unmount(ctx context.Context, topic *cluster.Topic, do func() error) error {
	return f.run(ctx, &recordRemoval{topic: topic, event: "its topic was unmounted", do: do})
}

// Trim runs a DeleteRecords that moves the log start of a partition to offset before.
func (f *FinalCommit) Trim(ctx context.Context, id record.PartitionID, before record.Offset, do func() error) error {
	topic := f.t.cfg.View().Topic(id.Topic)
	if end, hasTable := f.t.End(id); topic == nil || !hasTable || before <= end {
		return do()
	}
	// The log may reach the offset during the commit, which would then lack those records.
	if o, err := f.t.leaderOffsets(ctx, id, time.Now()); err == nil && before > o.HighWatermark {
		return fmt.Errorf("%w: the high watermark is %d", logio.ErrOffsetOutOfRange, o.HighWatermark)
	}
	return f.run(ctx, &recordRemoval{topic: topic, event: "they were deleted", do: do, trimmed: id.Partition, before: before})
}

// Alter runs a change of a topic's properties that results in next.
func (f *FinalCommit) Alter(ctx context.Context, topic *cluster.Topic, next *topicconfig.Settings, do func() error) error {
	old, now := f.t.cfg.Settings(topic).Iceberg, &next.Iceberg
	switch {
	case !old.On():
	case !now.On():
		return f.run(ctx, &recordRemoval{topic: topic, event: "it was switched off", do: do, forced: now.AllowIncomplete})
	case now.Mode != old.Mode || now.JSONSchema != old.JSONSchema || now.TimeType != old.TimeType || now.Invalid != old.Invalid || now.Upsert != old.Upsert,
		now.UUIDAsString != old.UUIDAsString || now.FixedAsBinary != old.FixedAsBinary:
		// The records that wait were written for the old properties, and may not fit the new ones. They
		// stay in the log, and the change may be the repair of a failing table.
		r := &recordRemoval{topic: topic, forced: now.AllowIncomplete || f.forced(topic)}
		end, err := f.goals.await(ctx, fair.ClientOf(ctx).User, len(topic.Partitions))
		if err != nil {
			return err
		}
		defer end()
		kind, err := f.commit(ctx, r)
		if err != nil && kind != stallStopped && kind != stallFailing && !r.forced {
			return f.refusal(topic, err)
		}
	}
	return do()
}

func (f *FinalCommit) run(ctx context.Context, r *recordRemoval) error {
	if !f.t.cfg.Settings(r.topic).Iceberg.On() {
		return r.do()
	}
	// Each waiting request could keep another version of the topic, with its own list of partitions.
	id, partitions := r.topic.ID, len(r.topic.Partitions)
	r.topic = nil
	end, err := f.goals.await(ctx, fair.ClientOf(ctx).User, partitions)
	if err != nil {
		return err
	}
	defer end()
	if r.topic = f.t.cfg.View().Topic(id); r.topic == nil {
		return r.do()
	}
	r.forced = r.forced || f.forced(r.topic)
	kind, err := f.commit(ctx, r)
	if err == nil {
		return r.do()
	}
	if kind != stallStopped && !r.forced {
		return f.refusal(r.topic, err)
	}
	ident := f.t.tableOf(r.topic)
	missing := f.missing(ctx, r) // afterwards the log no longer says
	if failed := r.do(); failed != nil || len(missing) == 0 {
		return failed
	}
	f.t.cfg.Log.Warn("table lacks records that were waiting for it",
		"table", ident.String(), "when", r.event, "offsets", strings.Join(missing, ", "), "cause", err)
	if len(missing) > gapPartitionsMax {
		missing = append(missing[:gapPartitionsMax], "and more (see the broker's log)")
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.gaps = append(f.gaps[max(len(f.gaps)+1-gapsMax, 0):],
		missingRecords{time.Now(), fmt.Sprintf("table %s lacked records when %s, at most these: %s", ident, r.event, strings.Join(missing, ", "))})
	return nil
}

// forced reports whether a topic's operations continue without the commit.
func (f *FinalCommit) forced(topic *cluster.Topic) bool {
	return f.t.cfg.Settings(topic).Iceberg.AllowIncomplete
}

func (f *FinalCommit) refusal(topic *cluster.Topic, cause error) error {
	return retriableError(fmt.Sprintf("table %s lacks records of topic %s, so nothing was changed: %v. "+
		"Try again, or set tidewater.iceberg.allow.incomplete=true on the topic to continue without them", f.t.tableOf(topic), topic.Name, cause))
}

// retriableError is an error that the Kafka API answers with REQUEST_TIMED_OUT.
type retriableError string

func (e retriableError) Error() string { return string(e) }
func (retriableError) Unwrap() error   { return context.DeadlineExceeded }

// commit returns nil when the table has the records that the operation would take now.
func (f *FinalCommit) commit(ctx context.Context, r *recordRemoval) (stallKind, error) {
	wait := partOfTime(ctx, finalWait)
	// A client's short timeout must not cost a working table its rows.
	if r.forced && wait < forcedWaitMin {
		ctx, wait = context.WithoutCancel(ctx), forcedWaitMin
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	var first commit.Goal
	user := fair.ClientOf(ctx).User
	for {
		// The commit reaches at least the last stable offsets from before it.
		goal, lacks := f.t.leaders.goal(ctx, r.topic.ID, user)
		if first == nil && lacks == nil {
			first = goal
		}
		// Records behind an open transaction are acked, too. Wait until it ends.
		for id, o := range goal {
			if o.LastStable < r.end(id.Partition, first[id]) {
				lacks = fmt.Errorf("partition %d has an open transaction from offset %d", id.Partition, o.LastStable)
			}
		}
		s, err := f.t.catchUp(ctx, r.topic.ID, commit.Demand{User: user, Final: true})
		if s.Kind != "" {
			return s.Kind, errors.New(s.Cause)
		}
		if lacks == nil || err != nil || loop.Sleep(ctx, finalPause) != nil {
			return "", cmp.Or(lacks, err)
		}
	}
}

// partOfTime returns the limit for a step that leaves the operation at least half of its time.
func partOfTime(ctx context.Context, most time.Duration) time.Duration {
	if deadline, ok := ctx.Deadline(); ok {
		return min(most, time.Until(deadline)/2)
	}
	return most
}

// missing describes the offsets that a topic's table lacks, by partition. If the bucket or a leader
// does not answer, it names too many and never too few.
func (f *FinalCommit) missing(ctx context.Context, r *recordRemoval) (missing []string) {
	topic := r.topic
	ctx, cancel := context.WithTimeout(ctx, partOfTime(ctx, gapWait))
	defer cancel()
	goal, _ := f.t.leaders.goal(ctx, topic.ID, fair.ClientOf(ctx).User)
	var marks map[int32]snapshot.Mark
	if v, err := f.t.external.loadTable(ctx, topic); err == nil {
		offsets, _ := snapshot.ParseOffsets(v.table.Metadata.Properties()[snapshot.PropertyOffsets])
		marks = EndsOf(&offsets, topic.ID)
	}
	for n := range int32(len(topic.Partitions)) {
		id := record.PartitionID{Topic: topic.ID, Partition: n}
		from := marks[n].End
		if marks == nil {
			from, _ = f.t.End(id)
		}
		if o, known := goal[id]; !known && r.before == 0 {
			missing = append(missing, fmt.Sprintf("partition %d from offset %d", n, from))
		} else if from = max(from, o.LogStart); from < r.end(n, o) {
			missing = append(missing, fmt.Sprintf("partition %d offsets %d to %d", n, from, r.end(n, o)-1))
		}
	}
	return missing
}

func (f *FinalCommit) problems(now time.Time) (out []problem.Problem) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.gaps = slices.DeleteFunc(f.gaps, func(g missingRecords) bool { return now.Sub(g.at) > gapShown })
	for _, g := range f.gaps {
		out = append(out, problem.Problem{Cause: g.cause,
			Remedy: "to get them, switch the table on again, mount the topic, or restore it to an earlier time ('tidewater topic restore'). " +
				"This message stays for an hour, or until the broker restarts"})
	}
	return out
}
