package commit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"sync/atomic"
	"time"

	"tidewater/iceberg/snapshot"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/record"
)

// A reader gets every record that a read_committed consumer could read when it asked:
//
//	Goal      ask the leaders for their last stable offsets and high watermarks
//	Upload    bring the logs into the bucket, up to the high watermarks
//	rounds    until the table has the last stable offsets
//
// The first two steps only wait, so they run in the reader's goroutine and hold no worker.

const (
	// retryPause is a reader's pause after a step that has failed or has made no progress.
	retryPause = 50 * time.Millisecond
	// failingMax is how long rounds fail before readers get the table as it is. An engine must load a
	// damaged table to repair it.
	failingMax = time.Minute
)

// Freshen wraps one of these errors if waiting would not bring the table up to date.
var (
	ErrStopped = snapshot.ErrStopped
	ErrFailing = errors.New("the table's commits keep failing")
	ErrHeld    = errors.New("uploads to the bucket are paused or switched off")
)

// errBehind reports that no round has failed, and none has reached the goal yet.
var errBehind = errors.New("the table is still catching up with its topic, or the bucket is slow")

// Goal has the offsets of a topic's partitions at their leaders, at some moment.
type Goal map[record.PartitionID]logio.Offsets

// Demand is a request for a table's newest records. It travels as JSON: docs/formats/rpc.md.
type Demand struct {
	// User is the reader's principal. Users share the workers equally.
	User string `json:"user,omitempty"`
	// AgeMax accepts a table that had all records this long ago.
	AgeMax time.Duration `json:"age_max_ns,omitempty"`
	// Final means that records are about to leave the log. The commit ignores FreshenEvery.
	Final bool `json:"final,omitempty"`
	// Changed reports an engine's commit, and waits for nothing. The next Tick or reader starts a
	// round, which loads the table again.
	Changed bool `json:"changed,omitempty"`
}

// readerState is the state that the readers of a table share.
type readerState struct {
	begun, ended int64     // rounds
	next         time.Time // no round for a reader before
	// askedAt is when the last reader came that accepts no age of the table.
	askedAt time.Time
	// waitingSince is when a reader has asked for a job, if no such job has ended since.
	waitingSince time.Time
	// completeAt is the last time at which the log had no stable record that the table lacks now.
	completeAt time.Time
	// changed is set from a Demand.Changed until a round begins. It needs no lock.
	changed atomic.Bool
	// uploaded is the next round's Committer.uploaded.
	uploaded map[int32]record.Offset
	// abandoned says whether the last job that keepAbandoned has kept has begun. It is nil before.
	abandoned *atomic.Bool
}

// freshenCall is one call of Freshen.
type freshenCall struct {
	*Loop
	Demand
	// goal has the partitions that have answered, and complete is set once all have.
	goal     Goal
	complete bool
	// after is the number of rounds that had begun when the reader came. Only a later one has compared
	// the table with the log that the reader expects.
	after int64
	// afterUpload is the same for the moment when the bucket had the goal.
	afterUpload int64
}

// Freshen returns nil when the table has every record that a read_committed consumer could read at
// the call. It retries until ctx ends, unless the error is ErrStopped, ErrFailing, ErrHeld or
// ErrClosed. A table that has all records is not committed to.
func (l *Loop) Freshen(ctx context.Context, d Demand) error {
	if d.Changed {
		l.demand.changed.Store(true)
		return nil
	}
	began := l.c.cfg.Now()
	l.mu.Lock()
	r, age := freshenCall{Loop: l, Demand: d, after: l.demand.begun, afterUpload: math.MaxInt64}, began.Sub(l.demand.completeAt)
	if d.AgeMax <= 0 && !d.Final {
		l.demand.askedAt = began
	}
	l.mu.Unlock()
	if d.AgeMax > 0 && age < d.AgeMax {
		return nil
	}
	if d.Final {
		r.User = operator + " for " + d.User // has the limit of an operator, and turns of its own
	}
	l.readers.Add(1)
	defer l.readers.Add(-1)
	for cause := errBehind; ; {
		err := r.attempt(ctx)
		if err == nil {
			break
		}
		if ctx.Err() == nil {
			cause = err
		}
		if final := r.whyNot(err); final != nil {
			return final
		}
		if late := loop.Sleep(ctx, retryPause); late != nil {
			return fmt.Errorf("%w: %w", cause, late)
		}
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if began.After(l.demand.completeAt) {
		l.demand.completeAt = began
	}
	return nil
}

// ReadersWait reports whether a call of Freshen is waiting. Rounds should then run at full speed.
func (l *Loop) ReadersWait() bool { return l.readers.Load() > 0 }

// ReaderDelay returns for how long a round that a reader has asked for has not ended, or 0. The
// reader may have given up.
func (l *Loop) ReaderDelay(now time.Time) time.Duration {
	l.mu.Lock()
	defer l.mu.Unlock()
	return now.Sub(cmp.Or(l.demand.waitingSince, now))
}

// whyNot returns the error that ends the attempts after one has failed with err, or nil.
func (r *freshenCall) whyNot(err error) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.ctx.Err() != nil:
		return ErrClosed
	case r.demand.ended <= r.after: // an operator may have repaired the table since the last round
		return nil
	case errors.Is(r.err, ErrStopped): // its text says so
		return r.err
	case needsOperator(r.err):
		return fmt.Errorf("%w: %w", ErrStopped, r.err)
	case errors.Is(err, ErrHeld):
		return err
	case !r.faultySince.IsZero() && r.c.cfg.Now().Sub(r.faultySince) > failingMax:
		return fmt.Errorf("%w: %w", ErrFailing, r.err)
	}
	return nil
}

// attempt takes each step once. It returns nil if the table has reached the goal.
func (r *freshenCall) attempt(ctx context.Context) error {
	// If a partition does not answer, the reader fails. The table still gets the records of the others,
	// because an operator may force the deletion of the topic next.
	absent := r.completeGoal(ctx)
	if r.served() {
		return absent
	}
	unready := absent
	if len(r.goal) > 0 || absent == nil {
		unready = r.upload(ctx)
	}
	// Without the upload, a round still helps in two cases. It commits what the bucket has if uploads
	// are held back, and it shows whether a stopped table still is.
	if _, last := r.Status(); unready != nil && !errors.Is(unready, ErrHeld) && !needsOperator(last) {
		return unready
	}
	if err := loop.Sleep(ctx, r.pause()); err != nil {
		return err
	}
	r.mu.Lock()
	r.demand.waitingSince = cmp.Or(r.demand.waitingSince, r.c.cfg.Now())
	r.mu.Unlock()
	err := r.do(ctx, r.User, r.runRound)
	if r.served() {
		return absent
	}
	return cmp.Or(unready, absent, err, errBehind)
}

// completeGoal asks for the offsets of the partitions that the goal lacks.
func (r *freshenCall) completeGoal(ctx context.Context) error {
	if r.complete {
		return nil
	}
	answered, err := r.cfg.Goal(ctx, r.User)
	r.mu.Lock()
	defer r.mu.Unlock()
	// The first answer of a partition stays. A new one would move away as long as producers write.
	goal := Goal{}
	maps.Copy(goal, answered)
	maps.Copy(goal, r.goal)
	if len(goal) > len(r.goal) {
		r.afterUpload = math.MaxInt64 // the upload has to include the new partitions
	}
	r.goal, r.complete = goal, err == nil
	return err
}

// upload brings the goal into the bucket. It takes the high watermarks along, because the markers
// of stable transactions may lie above the last stable offsets.
func (r *freshenCall) upload(ctx context.Context) error {
	if r.checkBucket() != nil {
		// The upload may fail only for a partition that the goal lacks.
		failed := r.cfg.Upload(ctx, r.User)
		if err := r.checkBucket(); err != nil {
			return cmp.Or(failed, err)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	r.afterUpload = min(r.afterUpload, r.demand.begun)
	if r.demand.uploaded == nil {
		r.demand.uploaded = map[int32]record.Offset{}
	}
	for id, o := range r.goal {
		r.demand.uploaded[id.Partition] = max(r.demand.uploaded[id.Partition], o.LastStable)
	}
	return nil
}

// checkBucket returns an error unless the bucket is known to hold the goal.
func (r *freshenCall) checkBucket() error {
	for id, o := range r.goal {
		if end := r.c.cfg.BucketEnd(id); end < o.HighWatermark {
			return fmt.Errorf("the bucket has partition %d up to offset %d of %d", id.Partition, end, o.HighWatermark)
		}
	}
	return nil
}

// pause returns how long the reader has to wait for its round.
func (r *freshenCall) pause() time.Duration {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.Final && r.err == nil {
		return 0
	}
	return r.demand.next.Sub(r.c.cfg.Now())
}

// runRound is the reader's job. Of the readers that wait together, the first one does the work.
func (r *freshenCall) runRound(ctx context.Context) error {
	if r.served() || r.pause() > 0 {
		_, err := r.Status()
		return err
	}
	round, err := r.round(ctx)
	r.mu.Lock()
	defer r.mu.Unlock()
	// The replica here learns a moment after its leader what is committed, so that error has no pause.
	if round.Moved && !round.Behind || err != nil && !errors.Is(err, logio.ErrNotAvailable) {
		r.demand.next = r.c.cfg.Now().Add(r.cfg.FreshenEvery)
	}
	// A job in the background continues with a backlog, or plans a merge of the new files.
	if !r.schedule.queued {
		r.schedule.queued = true
		r.serial.Submit(scheduler.Commit, r.user(), r.Loop.runRound)
	}
	return err
}

// served reports whether the table has all that the reader needs.
func (r *freshenCall) served() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	compared, offsets := r.demand.ended > r.after, &r.status.Offsets
	if len(r.goal) == 0 && !r.complete {
		return false
	}
	if !offsets.Loaded() {
		// There is no table. That is right if it waits for its first values, and the log has none.
		return r.demand.ended > r.afterUpload && !r.schedule.unfinished
	}
	// An idle table needs no round: it ends exactly where its log does, and nothing is about to change.
	idle := !r.schedule.unfinished && r.demand.begun == r.demand.ended && r.configured.Load() == nil && !r.demand.changed.Load()
	for id, o := range r.goal {
		end := max(offsets.Marks[id.Partition].End, o.LogStart)
		if end < o.LastStable {
			return false
		}
		idle = idle && end == o.LastStable
	}
	return idle || compared && !needsOperator(r.err)
}
