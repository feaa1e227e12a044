package commit

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/catalog"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/worker"
	"tidewater/internal/guard"
	"tidewater/internal/limit/scheduler"
	"tidewater/internal/limit/turns"
	"tidewater/internal/logio"
	"tidewater/internal/observe/tracing"
	"tidewater/internal/phrase"
	"tidewater/internal/tablefile"
)

// A Loop has no goroutine or timer. Its work runs as jobs of the broker's scheduler:
//
//	Tick      a round is due, or enough has gathered   loop_schedule.go
//	Freshen   a reader waits for the newest records    loop_readers.go
//	a round   small files can be merged                loop_merge.go
//	Tick      expiry and cleaning are due              loop_maintain.go, like an operator's jobs
//	Tick      the table is being rebuilt               loop_rebuild.go

// waitersMax bounds the jobs of readers and operators that wait for one table.
const waitersMax = 256

// replicaDelayMax is how long rounds wait for a replica before that is logged and reported.
const replicaDelayMax = 5 * time.Second

var (
	errBusy = errors.New("too many requests wait for the table; try again")
	// ErrClosed reports that the Loop has ended. Another one may write the table.
	ErrClosed = errors.New("this broker no longer writes the table; try again")
)

// LoopConfig says when and where a Loop works.
type LoopConfig struct {
	Scheduler *scheduler.Scheduler
	// Creator is the user who has created the topic, or empty.
	Creator string
	// Memory is for the work of all tables inside the broker. Nil sets no limit.
	Memory *turns.Pool
	// Loaded is shared by the tables of a broker. With nil, the table counts alone.
	Loaded *LoadedTables
	// TargetLag is how old a record may get before it is in the table, above 0
	// (tidewater.iceberg.target.lag.ms).
	TargetLag time.Duration
	// GatherBytes of waiting records cause a round, whatever their age. They make a good file, and
	// bound the work that a reader waits for. Default 32 MiB. A table with readers gathers less.
	GatherBytes int64
	// Goal returns the offsets of the topic's partitions at their leaders. With an error it returns
	// those that have answered.
	Goal func(ctx context.Context, user string) (Goal, error)
	// Upload brings what is committed in these partitions into the bucket. Its error wraps ErrHeld if
	// an operator holds uploads back.
	Upload func(ctx context.Context, user string) error
	// FreshenEvery is the least time between two commits on demand. Calls of Freshen
	// in between wait for the next one and share it. Default 500 ms.
	FreshenEvery time.Duration
	// UpkeepSpread is the period over which the tables of a broker spread their first expiry and
	// cleaning.
	UpkeepSpread time.Duration
	Log          *slog.Logger
	// Tracer records the rounds that write or fail. Nil records none.
	Tracer *tracing.Tracer
}

// Loop runs a Committer's rounds, merges and maintenance. It is safe for concurrent use.
type Loop struct {
	cfg    LoopConfig
	ctx    context.Context // of all jobs; ends with Stop
	cancel context.CancelFunc
	// The jobs of serial own the Committer. Those of merges write merged files meanwhile, and those of
	// rebuilds a new table.
	serial, merges, rebuilds *scheduler.Serial

	// These belong to the jobs of serial.
	c      *Committer
	loaded bool // the table counts in cfg.Loaded
	limitParts
	merging    bool      // a merge is planned or being written
	mergeAfter time.Time // no merge before
	logged     error     // the last error in the log, while rounds fail

	configured atomic.Pointer[Topic]     // from Configure, until a job applies it
	busy       atomic.Pointer[time.Time] // see BusySince
	queued     atomic.Int32              // jobs of do that have not begun
	readers    atomic.Int32              // calls of Freshen that have not returned
	mergeBytes atomic.Int64              // see holdForMerge
	lastUser   atomic.Value              // a string; see user

	mu     sync.Mutex // guards what follows
	status Status
	err    error // of the last round
	brief  bool  // err is a wait for a replica, within replicaDelayMax
	// failingSince is when the first of the rounds began that have failed in a row.
	failingSince time.Time
	// faultySince is the same without outages; zero after one.
	faultySince time.Time
	unloadAt    time.Time // zero once that job is queued
	schedule    roundSchedule
	gathered    backlogEstimate
	demand      readerState
	upkeep      upkeepSchedule
	rebuild     rebuildSchedule
}

// NewLoop makes the shell of c, which it owns from now on. The first Tick starts its work, which
// ends with ctx or Stop.
func NewLoop(ctx context.Context, c *Committer, cfg LoopConfig) *Loop {
	cfg.FreshenEvery = cmp.Or(cfg.FreshenEvery, 500*time.Millisecond)
	cfg.GatherBytes = cmp.Or(cfg.GatherBytes, 32<<20)
	cfg.Loaded = cmp.Or(cfg.Loaded, &LoadedTables{})
	cfg.Log = cmp.Or(cfg.Log, slog.New(slog.DiscardHandler))
	now := c.cfg.Now()
	l := &Loop{cfg: cfg, c: c, serial: cfg.Scheduler.Serial(), merges: cfg.Scheduler.Serial(), rebuilds: cfg.Scheduler.Serial(), status: c.Status(),
		schedule: roundSchedule{lag: cfg.TargetLag, phase: c.cfg.Random(), due: now},
		upkeep:   newMaintenanceTimer(now, cfg.UpkeepSpread, c.cfg.Random())}
	c.dispatcher.wait, c.dispatcher.mergeWait = l.awaitJobs, l.merges.Yield
	// A table in a crowd drops its metadata right after its round, so no later job could use them.
	c.hurried = func() bool { return l.ReadersWait() && cfg.Loaded.tables.Load() < loadedTablesMax }
	if c.cfg.External {
		c.cfg.Catalog = yieldingCatalog{c.cfg.Catalog, l.yield}
	}
	l.ctx, l.cancel = context.WithCancel(cfg.Memory.WithJob(ctx, l.user))
	return l
}

// user returns the user to which the table's work counts: the last one who has asked for such work,
// or else the topic's creator. It can be empty.
func (l *Loop) user() string {
	name, _ := l.lastUser.Load().(string)
	return cmp.Or(name, l.cfg.Creator)
}

// yield calls wait without a worker of the scheduler. A job that has the turn for memory keeps its
// worker: jobs that wait for that turn might take all workers meanwhile.
func (l *Loop) yield(wait func()) {
	if turns.JobOf(l.ctx).HasTurn() {
		wait()
	} else {
		l.serial.Yield(wait)
	}
}

// awaitJobs is yield for a wait for other jobs. These may need workers that wait for the turn, so
// manifests that the round has read before must not hold it.
func (l *Loop) awaitJobs(wait func()) {
	turns.JobOf(l.ctx).ReleaseKept()
	l.yield(wait)
}

// Stop tells the jobs to end, and does not wait. A job ends at its next request to the bucket.
func (l *Loop) Stop() { l.cancel() }

// Close is Stop, and waits for the jobs that run.
func (l *Loop) Close() {
	l.Stop()
	l.serial.Close()
	l.merges.Close()
	l.rebuilds.Close()
	l.c.rebuilder.reset(false)
	l.setLoaded(false)
	l.reserveUnfinished(0)
	l.reserveRemovals(0)
	l.releaseMerge()
	replacePart(&l.cfg.Loaded.cached, &l.cached, 0, cachedBytesMax)
	replacePart(&l.cfg.Loaded.written, &l.written, 0, writtenBytesMax)
	replacePart(&l.cfg.Loaded.unused, &l.unused, 0, unusedFilesMax)
	l.c.upserter.close()
}

// needsOperator reports whether trying again is of no use until somebody changed
// something: the table, the topic's properties, a record.
func needsOperator(err error) bool {
	var stopped *snapshot.StoppedError
	var invalid *translate.InvalidRecordError
	var crash *worker.CrashError
	return errors.As(err, &stopped) || errors.As(err, &invalid) || errors.As(err, &crash) ||
		errors.Is(err, tablefile.ErrRefused) || errors.Is(err, catalog.ErrUnreadable)
}

// guarded returns a panic of fn as an error: what clients store in a topic must not end the broker.
// The next round loads the table again. Files that were written before a panic are orphans.
func (l *Loop) guarded(fn func() error) error {
	if l.busy.CompareAndSwap(nil, new(l.c.cfg.Now())) { // else fn is part of a larger task
		defer l.busy.Store(nil)
	}
	defer turns.JobOf(l.ctx).Step()()
	err := guard.Call(fn)
	if fault := (*guard.PanicError)(nil); errors.As(err, &fault) {
		l.c.ready = false
	}
	return err
}

// inspect is guarded for a short step without I/O that reads the table's metadata. It logs a panic.
func (l *Loop) inspect(fn func()) {
	if err := guard.Call(func() error { fn(); return nil }); err != nil {
		l.c.ready = false
		l.logFailure(err, nil)
	}
}

// round runs one round, and schedules the next one. Errors are logged and kept for Status.
func (l *Loop) round(ctx context.Context) (round Round, err error) {
	began := l.c.cfg.Now()
	l.configure()
	l.mu.Lock()
	l.demand.begun++
	if l.demand.changed.Swap(false) {
		l.c.ready = false
	}
	l.c.uploaded, l.demand.uploaded = l.demand.uploaded, nil
	l.mu.Unlock()

	ctx, work := l.cfg.Tracer.Begin(ctx, "table commit")
	err = l.guarded(func() error {
		round, err = l.c.RunOnce(ctx)
		return err
	})
	err = keptError(l.limitUnfinished(ctx, err))
	endTrace(work, l.c.cfg.Ident, round, err)
	l.c.uploaded = nil

	status, _ := l.Status() // it stays after a panic
	l.inspect(func() { status = l.c.Status() })
	l.mu.Lock()
	if l.err == nil {
		l.failingSince, l.logged = began, nil
	}
	if err == nil || snapshot.Unreachable(err) {
		l.faultySince = time.Time{}
	} else if l.faultySince.IsZero() {
		l.faultySince = began
	}
	if l.status, l.err = status, err; round.Moved || err != nil || l.unloadAt.IsZero() {
		l.unloadAt = began.Add(unloadAfter)
	}
	// A replica is often behind its leader for a moment.
	brief := errors.Is(err, logio.ErrNotAvailable) && began.Sub(l.failingSince) < replicaDelayMax
	l.brief, l.demand.ended = brief, l.demand.begun
	l.schedule.roundEnded(began, l.c.cfg.Now(), round, err)
	l.gathered.roundEnded(began, round, l.gatherBytes(began))
	l.mu.Unlock()
	if err != nil && !brief && ctx.Err() == nil {
		l.logFailure(err, l.logged)
		l.logged = err
	}
	return round, err
}

// keptError limits the error that a table keeps until its next round. Any error can quote a user's
// file or property. One that stops the table is short already, and must keep its type.
func keptError(err error) error {
	const bytesMax = 32 << 10
	if err == nil || len(err.Error()) <= bytesMax {
		return err
	}
	if stopped, ok := errors.AsType[*snapshot.StoppedError](err); ok {
		return stopped
	}
	return errors.New(phrase.Message(err.Error()))
}

// logFailure logs the error of a round, unless the round before had the same one.
func (l *Loop) logFailure(err, before error) {
	table := l.c.cfg.Ident.String()
	var fault *guard.PanicError
	switch {
	case before != nil && err.Error() == before.Error():
	case errors.Is(err, logio.ErrNotAvailable) && errors.Is(before, logio.ErrNotAvailable): // the texts differ in their offsets
	case errors.As(err, &fault):
		l.cfg.Log.Error("table commit failed; retrying", "table", table, "err", err, "stack", string(fault.Stack))
	case needsOperator(err):
		l.cfg.Log.Error("table stopped; it resumes when the cause is fixed", "table", table, "err", err)
	default:
		l.cfg.Log.Warn("table commit failed; retrying", "table", table, "err", err)
	}
}

// Status is the committer's after the last round, with that round's error.
func (l *Loop) Status() (Status, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.status, l.err
}

// Failure is the error of Status, or nil after a short wait for a replica, as in an election.
func (l *Loop) Failure() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.brief {
		return nil
	}
	return l.err
}

// Configure changes the topic's properties. It does not wait. The next Tick starts a round: the
// last one may have failed for the old properties.
func (l *Loop) Configure(topic Topic) {
	l.configured.Store(&topic)
}

// configure applies the last call of Configure, if it is new.
func (l *Loop) configure() {
	if next := l.configured.Swap(nil); next != nil {
		l.c.Configure(*next)
	}
}

// BusySince returns when the round, job or step of a merge began that is running, and false if
// none is.
func (l *Loop) BusySince() (time.Time, bool) {
	if since := l.busy.Load(); since != nil {
		return *since, true
	}
	return time.Time{}, false
}

// publish lets Status show a change that happened between two rounds.
func (l *Loop) publish() {
	status, _ := l.Status() // it stays after a panic
	l.inspect(func() { status = l.c.Status() })
	l.mu.Lock()
	defer l.mu.Unlock()
	l.status, l.unloadAt = status, l.c.cfg.Now().Add(unloadAfter)
}

// do runs task as a job for which a user waits. Its context is that of the Loop: a round that is
// cut off is lost work, and readers that keep asking would keep the table from moving at all.
//
// If ctx ends before the job begins, that of an operator still runs, and so does one other for each
// table. No limit counts what these jobs keep, and their user may get no worker for hours.
func (l *Loop) do(ctx context.Context, user string, task func(ctx context.Context) error) error {
	limit := int32(waitersMax)
	if strings.HasPrefix(user, operator) {
		limit *= 2 // readers must not lock operators out
	} else {
		l.lastUser.Store(user)
	}
	if l.queued.Add(1) > limit {
		l.queued.Add(-1)
		return errBusy
	}
	done := make(chan error, 1)
	began := new(atomic.Bool)
	withdraw := l.serial.Submit(scheduler.Reader, user, func() {
		began.Store(true)
		l.queued.Add(-1)
		err := l.guarded(func() error { return task(l.ctx) })
		l.mu.Lock()
		l.demand.waitingSince = time.Time{}
		l.mu.Unlock()
		done <- err
		l.limitLoaded()
	})
	select {
	case err := <-done:
		return err
	case <-l.ctx.Done():
		return ErrClosed
	case <-ctx.Done():
		if user != operator && !l.keepAbandoned(began) && withdraw() {
			l.queued.Add(-1)
		}
		return ctx.Err()
	}
}

// keepAbandoned reports whether the job of a caller that has left stays queued. Only one does.
func (l *Loop) keepAbandoned(began *atomic.Bool) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.demand.abandoned == nil || l.demand.abandoned.Load() {
		l.demand.abandoned = began
	}
	return l.demand.abandoned == began
}
