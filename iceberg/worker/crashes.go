package worker

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"tidewater/iceberg/translate"
	"tidewater/internal/limit/turns"
	"tidewater/internal/record"
)

// The death of a worker says nothing about one of its tasks: the cause may be another task, an
// operator, or a machine without memory. So each task goes through these steps until one succeeds:
//
//	shared worker, twice ─► isolated worker, twice ─► only the records before the crash ─► CrashError

const (
	triesMax = 2
	// After a CrashError, the table's tasks get the same error for crashPause. Readers would otherwise
	// cause a crash with each load.
	crashPause = time.Minute
	// suspectFor is how long the table's tasks run only in the isolated worker.
	suspectFor = 10 * time.Minute
)

// CrashError reports that a task has ended its worker repeatedly, also while it was alone.
type CrashError struct {
	// Batch is where the worker was in the log, or nil.
	Batch *translate.Position
	file  string // that a merge has read last
	cause error
}

func (e *CrashError) Error() string {
	if e.Batch == nil {
		return fmt.Sprintf("in each of several attempts, %v", e.cause)
	}
	return fmt.Sprintf("in each of several attempts at the batch in partition %d from offset %d, %v", e.Batch.Partition, e.Batch.Offset, e.cause)
}

// suspects has the tables whose tasks have crashed alone.
type suspects struct {
	mu  sync.Mutex
	all map[suspectKey]suspect
}

// suspectKey keeps the crash of a merge or a replay from stopping the rounds of its table.
type suspectKey struct {
	topic record.TopicID
	kind  taskKind
}

type suspect struct {
	since time.Time
	err   error // nil if a part of the task has succeeded
}

func (s *suspects) find(j *job) (found suspect, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.all, func(_ suspectKey, one suspect) bool { return time.Since(one.since) > suspectFor })
	found, ok = s.all[suspectKey{j.table.Topic, j.Kind}]
	return found, ok
}

func (s *suspects) add(j *job, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.all == nil {
		s.all = map[suspectKey]suspect{}
	}
	s.all[suspectKey{j.table.Topic, j.Kind}] = suspect{time.Now(), err}
}

// run returns the attempt at a job that has succeeded.
func (p *Pool) run(ctx context.Context, j *job) (*host, error) {
	j.User = turns.JobOf(ctx).User()
	earlier, suspected := p.suspects.find(j)
	if earlier.err != nil && time.Since(earlier.since) < crashPause {
		return nil, earlier.err
	}
	for try := 0; try < triesMax && !suspected; try++ {
		if h, err := p.runShared(ctx, j); !errors.Is(err, errDied) {
			return h, err
		}
	}
	return p.runIsolated(ctx, j)
}

func (p *Pool) runIsolated(ctx context.Context, j *job) (h *host, err error) {
	var turn turns.Reservation
	defer turn.Release()
	alone := p.alone.pool.WithJob(ctx, turns.JobOf(ctx).User)
	if err := p.alone.await(alone, &turn, j); err != nil {
		return nil, err
	}
	ctx, stop := p.alone.limit(ctx, turns.JobOf(alone), j.Kind)
	defer func() {
		if stop(); err != nil && context.Cause(ctx) == errLongTurn {
			err = errLongTurn
		}
		// An abandoned task could keep its memory, and the other workers would be killed for it.
		if w := p.isolated.running(); w != nil {
			p.isolated.end(w)
		}
	}()
	j.Isolated = true
	for range triesMax {
		if h, err = p.attempt(ctx, &p.isolated, j); !errors.Is(err, errDied) {
			return h, err
		}
	}
	crash := &CrashError{Batch: h.batch, file: h.file, cause: err}
	p.suspects.add(j, nil)
	// An operator may delete the records up to that batch, so the table must get those before it. A
	// shorter round also helps if only the sum of the batches was too much.
	if j.endBefore(crash.Batch) {
		h, err = p.attempt(ctx, &p.isolated, j)
		if err == nil && h.advanced() || err != nil && !errors.Is(err, errDied) {
			return h, err
		}
	}
	p.suspects.add(j, crash)
	return nil, crash
}

// endBefore shortens a translation to the records that precede a batch in its partition. It
// reports whether there are any.
func (j *job) endBefore(batch *translate.Position) (left bool) {
	if batch == nil || j.Kind != taskTranslate {
		return false
	}
	for i := range j.Ranges {
		r := &j.Ranges[i]
		if r.To = r.From; r.ID.Partition == batch.Partition {
			r.To, left = batch.Offset, batch.Offset > r.From
		}
	}
	return left
}

// advanced reports whether a translation has passed a record, or has found new columns.
func (h *host) advanced() bool {
	return len(h.done.Wanted) > 0 || slices.ContainsFunc(h.done.Result.Done, func(d translate.RangeResult) bool { return d.To > d.From })
}
