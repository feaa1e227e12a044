package commit

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/semaphore"

	"tidewater/iceberg/translate"
	"tidewater/internal/guard"
	"tidewater/internal/logio"
	"tidewater/internal/observe/tracing"
	"tidewater/internal/tablefile"
)

// Bounds of a Loop.
const (
	// waitersMax bounds the tasks, and the Freshen calls, that wait; more are answered at once.
	waitersMax = 256
	backoffMin = 200 * time.Millisecond
	backoffMax = 30 * time.Second
	// freshenRounds bounds the rounds of one Freshen: the first value of a new schema waits
	// for its columns in one, and is a row in the next.
	freshenRounds = 3
	// idleReaders is how much more often readers may ask for a table that has everything: that
	// costs no commit, but at times an upload for other topics.
	idleReaders = 5
	// Readers wait replicaTries times replicaPause for a replica that is behind its leader.
	replicaTries = 40
	replicaPause = 50 * time.Millisecond
	// freshenMax bounds the upload for one Freshen, during which the loop does nothing else.
	freshenMax = 10 * time.Second
)

// errBusy answers a Freshen that finds waitersMax others.
var errBusy = errors.New("too many readers wait for the table's newest records; try again")

// LoopConfig says when rounds run.
type LoopConfig struct {
	// TargetLag is how old a record may get before it is in the table
	// (tidewater.iceberg.target.lag.ms); a round begins twice in that time.
	// Default 5 s.
	TargetLag time.Duration
	// Upload brings the tail of the topic's partitions into the bucket, so
	// that a round on demand can commit it. May be nil.
	Upload func(ctx context.Context) error
	// FreshenEvery is the least time between two commits on demand. Calls of Freshen
	// in between wait for the next one and share it. Default 500 ms.
	FreshenEvery time.Duration
	// Merging has one table at a time merge small files, of all that share it, since that takes memory
	// and CPU. Nil: the table's files are not merged.
	Merging *semaphore.Weighted
	Log     *slog.Logger
	// Tracer records the rounds that write or fail. Nil records none.
	Tracer *tracing.Tracer
}

// Loop runs a Committer's rounds. Run and RunMerges are its two goroutines, started and waited
// for by the composition root; the other methods may be called from any.
type Loop struct {
	cfg  LoopConfig
	c    *Committer
	wake chan func(ctx context.Context) // work for Run: resolve, maintain
	due  bool                           // a round is to follow the task at hand; Run's, as cfg.TargetLag is

	configured atomic.Pointer[configuration] // from Configure, until Run applies it
	changed    chan struct{}                 // configured has a new one
	busy       atomic.Pointer[time.Time]     // see BusySince

	asked chan struct{} // readers has a new one
	next  time.Time     // no commit on demand before; Run's
	// behind counts how often readers waited for a replica in a row; Run's.
	behind int
	// caughtUp: the last commit for readers had no error. Run's.
	caughtUp bool

	// Merges of small files (loop_merge.go). merging and mergeAfter are Run's.
	planned    chan *Merge
	written    chan written
	merging    bool      // a merge is planned or being written
	mergeAfter time.Time // no merge before

	// waiting counts the calls of Freshen that have not returned.
	waiting atomic.Int32

	mu      sync.Mutex
	status  Status
	err     error        // of the last round
	readers []chan error // calls of Freshen that wait, at most waitersMax; each has room for its answer
}

// configuration is a call of Configure.
type configuration struct {
	topic     Topic
	targetLag time.Duration
}

// NewLoop makes the shell of c, which it owns from now on.
func NewLoop(c *Committer, cfg LoopConfig) *Loop {
	if cfg.TargetLag <= 0 {
		cfg.TargetLag = 5 * time.Second
	}
	if cfg.FreshenEvery <= 0 {
		cfg.FreshenEvery = 500 * time.Millisecond
	}
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	return &Loop{cfg: cfg, c: c, wake: make(chan func(context.Context), waitersMax), asked: make(chan struct{}, 1), status: c.Status(),
		planned: make(chan *Merge, 1), written: make(chan written, 1), changed: make(chan struct{}, 1)}
}

// Run does rounds until ctx ends. Errors are logged, kept for Status and
// retried with growing pauses; a stopped table is looked at every backoffMax.
func (l *Loop) Run(ctx context.Context) {
	timer := time.NewTimer(0)
	defer timer.Stop()
	demand := time.NewTimer(time.Hour)
	defer demand.Stop()
	backoff := backoffMin
	keepsUp := false // the last round left nothing to translate
	for {
		select {
		case <-ctx.Done():
			return
		case task := <-l.wake:
			if task(ctx); l.due {
				l.due = false
				timer.Reset(0)
			}
			continue
		case <-l.asked:
			demand.Reset(l.next.Sub(l.c.cfg.Now()))
			continue
		case <-demand.C:
			if l.freshen(ctx) {
				demand.Reset(replicaPause)
			} else if l.caughtUp {
				// With a long target lag, most commits are for readers. They add files, too.
				l.planMerge(ctx)
			}
			continue
		case w := <-l.written:
			l.replace(ctx, w)
			l.publish()
			if keepsUp || l.c.optimization.running() {
				l.planMerge(ctx)
			}
			continue
		case <-l.changed:
		case <-timer.C:
		}
		began := l.c.cfg.Now()
		round, err := l.round(ctx)
		keepsUp = err == nil && !round.Behind
		switch {
		case err == nil && round.Behind:
			timer.Reset(0)
			backoff = backoffMin
		case err == nil:
			// The interval counts from the start of a round, so that long rounds do not add to the lag
			// twice.
			timer.Reset(l.cfg.TargetLag/2 - max(0, l.c.cfg.Now().Sub(began)))
			backoff = backoffMin
			l.planMerge(ctx) // only while the table keeps up
		default:
			timer.Reset(l.pause(err, backoff))
			backoff = min(2*backoff, backoffMax)
		}
	}
}

// pause is how long to wait after err.
func (l *Loop) pause(err error, backoff time.Duration) time.Duration {
	if needsOperator(err) {
		return backoffMax
	}
	return backoff
}

// needsOperator reports whether trying again is of no use until somebody changed
// something: the table, the topic's properties, a record.
func needsOperator(err error) bool {
	var stopped *StoppedError
	var invalid *translate.InvalidRecordError
	return errors.As(err, &stopped) || errors.As(err, &invalid) || errors.Is(err, tablefile.ErrRefused)
}

// guarded returns a panic of fn as an error: what clients store in a topic must not end the broker.
// The next round loads the table again. Files that were written before a panic are orphans.
func (l *Loop) guarded(fn func() error) error {
	if l.busy.CompareAndSwap(nil, new(l.c.cfg.Now())) { // else fn is part of a larger task
		defer l.busy.Store(nil)
	}
	err := guard.Call(fn)
	if fault := (*guard.PanicError)(nil); errors.As(err, &fault) {
		l.c.ready = false
	}
	return err
}

func (l *Loop) round(ctx context.Context) (round Round, err error) {
	l.configure()
	ctx, work := l.cfg.Tracer.Begin(ctx, "table commit")
	err = l.guarded(func() error {
		round, err = l.c.RunOnce(ctx)
		return err
	})
	endTrace(work, l.c.cfg.Ident, round, err)
	l.mu.Lock()
	again := err != nil && l.err != nil && (err.Error() == l.err.Error() ||
		errors.Is(err, logio.ErrNotAvailable) && errors.Is(l.err, logio.ErrNotAvailable)) // the text has offsets
	l.status, l.err = l.c.Status(), err
	l.mu.Unlock()
	if err != nil && !again && ctx.Err() == nil {
		if fault := (*guard.PanicError)(nil); errors.As(err, &fault) {
			l.cfg.Log.Error("table commit failed; retrying", "table", l.c.cfg.Ident.String(), "err", err, "stack", string(fault.Stack))
		} else if needsOperator(err) {
			l.cfg.Log.Error("table stopped; it resumes when the cause is fixed", "table", l.c.cfg.Ident.String(), "err", err)
		} else {
			l.cfg.Log.Warn("table commit failed; retrying", "table", l.c.cfg.Ident.String(), "err", err)
		}
	}
	return round, err
}

// Status is the committer's after the last round, with that round's error.
func (l *Loop) Status() (Status, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.status, l.err
}

// Freshen brings the table up to everything that was acked when it was called, and returns
// when that is done, has failed, or ctx ends. A table that has it all is not committed to.
func (l *Loop) Freshen(ctx context.Context) error {
	l.waiting.Add(1)
	defer l.waiting.Add(-1)
	done := make(chan error, 1)
	l.mu.Lock()
	if len(l.readers) >= waitersMax {
		l.mu.Unlock()
		return errBusy
	}
	l.readers = append(l.readers, done)
	l.mu.Unlock()
	select {
	case l.asked <- struct{}{}:
	default: // Run has yet to look
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// ReadersWait reports whether a call of Freshen is waiting. Rounds should then run at full speed.
func (l *Loop) ReadersWait() bool { return l.waiting.Load() > 0 }

// freshen uploads the tail, commits it and answers the calls of Freshen that came before. Those
// that come from now on may be about newer records, and wait for the next time. It reports whether
// they all have to wait a moment longer.
func (l *Loop) freshen(ctx context.Context) (again bool) {
	l.mu.Lock()
	readers := l.readers
	l.readers = nil
	l.mu.Unlock()
	if len(readers) == 0 {
		return false
	}
	moved, err := l.catchUp(ctx)
	if errors.Is(err, logio.ErrNotAvailable) && l.behind < replicaTries {
		// The replica here learns a moment after its leader what is committed.
		l.behind++
		l.mu.Lock()
		l.readers = append(readers, l.readers...)
		l.mu.Unlock()
		return true
	}
	l.behind, l.caughtUp = 0, err == nil
	pause := l.cfg.FreshenEvery
	if !moved && err == nil {
		pause /= idleReaders
	}
	l.next = l.c.cfg.Now().Add(pause)
	for _, done := range readers {
		done <- err
	}
	return false
}

// catchUp uploads the tail and runs rounds until the table has it.
func (l *Loop) catchUp(ctx context.Context) (moved bool, err error) {
	if l.cfg.Upload != nil {
		bounded, cancel := context.WithTimeout(ctx, freshenMax)
		err := l.cfg.Upload(bounded)
		cancel()
		if err != nil {
			return false, err
		}
	}
	// The rounds have no limit in time: one that is cut off is lost work, and readers that keep
	// asking would keep the table from moving at all.
	for range freshenRounds {
		round, err := l.round(ctx)
		moved = moved || round.Moved
		if err != nil || !round.Behind {
			return moved, err
		}
	}
	return moved, nil
}

// Resolve carries out a person's choice for a stopped table; ErrNoChoice if there is
// none to make. It looks at the table first: without new records nobody has since it was
// changed.
func (l *Loop) Resolve(ctx context.Context, choice Choice) error {
	return l.do(ctx, func(ctx context.Context) error {
		l.c.ready = false
		reported, _ := l.c.main.storedDivergence() // the round reports the error
		_, why := l.round(ctx)
		var stopped *StoppedError
		if why != nil && !errors.As(why, &stopped) {
			return why
		}
		if stopped == nil || len(stopped.Choices) == 0 {
			return fmt.Errorf("%w: table %s is not stopped for one", ErrNoChoice, l.c.cfg.Ident)
		}
		if !slices.Contains(stopped.Choices, choice) {
			return fmt.Errorf("%w: %q; %w", ErrNoChoice, choice, why)
		}
		if now, _ := l.c.main.storedDivergence(); now.exceeds(reported) {
			return unreported(why)
		}
		l.due = true // ends the long pause of a stopped table
		if err := l.c.Resolve(ctx, choice); err != nil {
			return err
		}
		_, err := l.round(ctx)
		return err
	})
}

// Configure changes the topic's properties and how old a record may get. It does not wait. A round
// follows at once: the last may have failed for the old ones, or the next be hours away.
func (l *Loop) Configure(topic Topic, targetLag time.Duration) {
	l.configured.Store(&configuration{topic, targetLag})
	select {
	case l.changed <- struct{}{}:
	default: // Run has yet to look
	}
}

// configure applies the last call of Configure, if it is new.
func (l *Loop) configure() {
	if next := l.configured.Swap(nil); next != nil {
		l.c.Configure(next.topic)
		if next.targetLag > 0 {
			l.cfg.TargetLag = next.targetLag
		}
	}
}

// BusySince returns when the round, job or step of a merge began that Run is in, and false if Run
// waits.
func (l *Loop) BusySince() (time.Time, bool) {
	if since := l.busy.Load(); since != nil {
		return *since, true
	}
	return time.Time{}, false
}

// Maintain does a job between two rounds: see Committer.Maintain. If ctx ends first, a job that has
// been queued is still done.
func (l *Loop) Maintain(ctx context.Context, job Job) (Report, error) {
	result := make(chan Report, 1) // the task may end after the caller has left
	err := l.do(ctx, func(ctx context.Context) error {
		l.configure()
		// The last round may have failed for a passing reason, and the next one may be far away.
		if !l.c.ready {
			if _, err := l.round(ctx); err != nil {
				l.c.optimization.fail(err)
				if job.Kind != JobProgress {
					return fmt.Errorf("%w: %w", ErrNotReady, err)
				}
			}
		}
		report, err := l.c.Maintain(ctx, job)
		if report.Running {
			l.planMerge(ctx)
		}
		l.publish()
		result <- report
		return err
	})
	if err != nil {
		return Report{}, err
	}
	return <-result, nil
}

// publish lets Status show a change that happened between two rounds.
func (l *Loop) publish() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.status = l.c.Status()
}

// do has Run do task; a full queue or the end of ctx leaves it.
func (l *Loop) do(ctx context.Context, task func(ctx context.Context) error) error {
	done := make(chan error, 1)
	select {
	case l.wake <- func(ctx context.Context) { done <- l.guarded(func() error { return task(ctx) }) }:
	case <-ctx.Done():
		return ctx.Err()
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}
