// Package turns bounds the memory of jobs that learn their needs only while they run, such as the
// work on tables. A job reserves bytes before it allocates them. A Reservation is of one of three
// kinds:
//
//	small    up to SmallBytes                       never waits; the number of jobs bounds the sum
//	shared   leaves as much of the Pool free        so large ones leave room for smaller ones
//	large    all others                             needs the Pool's turn
//
// The shared reservations of one user leave a quarter of the Pool to other users.
//
// The job that has the turn gets all its reservations at once, or fails if the process has no room
// for them. So it ends, and no deadlock is possible, although jobs wait while they hold memory. For
// the same reason that job must not wait for another job of the Pool. The turn ends with the job's
// last large reservation.
//
// Users get the turn in rotation, however many jobs they have. Among the jobs of one user, small
// requests pass large ones, but not forever. Jobs that compute for long also share processors
// (Job.Compute).
//
// Some work keeps the turn for hours, and a time limit would let any user keep it from ever ending.
// So after some seconds, another user gets a further turn. Pool.HasRoom then limits both jobs. A
// Pool without it has only one turn.
//
// A context carries the Job. Without one, nothing is counted, nothing waits, and no clock is read.
// The package starts only timers, and Pool.mu is a leaf.
package turns

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"slices"
	"sync"
	"time"

	"tidewater/internal/limit/fair"
)

// SmallBytes is the largest reservation that never waits.
const SmallBytes = 2 << 20

// When the newest turn has lasted for patience, a user without one gets a further turn, up to
// turnsMax. Ordinary rounds of a table pass the turn on sooner.
const patience, turnsMax = 3 * time.Second, 4

// ErrOverloaded ends the work of a job while the process is about to run out of memory. It is no
// fault of the job's input. Callers try again later, as after an outage of the bucket.
var ErrOverloaded = errors.New("the broker has too little free memory for this work; if this repeats, raise the setting memory")

// Pool is the memory of some jobs. It is safe for concurrent use.
type Pool struct {
	// Overloaded reports that the process is about to run out of memory, and HasRoom that it can
	// allocate so many further bytes. Either may be nil. Set them before the first job.
	Overloaded func() bool
	HasRoom    func(bytes int64) bool

	size int64
	// These limit each user, in Job.Compute and Job.Long.
	processors, long *fair.Capped

	mu            sync.Mutex  // guards what follows, and the state of all jobs and reservations
	shared, large int64       // the sums of these kinds
	turns         []*Job      // the jobs with large reservations, oldest turn first
	lastUser      string      // of the turn that began last
	impatience    *time.Timer // calls dispatch when patience ends; nil before its first use
	waiting       []*request  // in the order of the rotation
	rank          int64       // the highest of the requests that have got the turn

	sharedByUser map[string]int64 // without zeros
}

// request is a reservation that waits to grow.
type request struct {
	*Reservation
	user        string
	wantedBytes int64
	// rank is Pool.rank at the arrival, plus wantedBytes. Later requests begin higher, so none starves.
	rank    int64
	granted chan struct{}
}

// NewPool returns a Pool with so many bytes for shared reservations.
func NewPool(bytes int64) *Pool {
	half := int64(max(runtime.GOMAXPROCS(0)/2, 1))
	return &Pool{size: bytes, sharedByUser: map[string]int64{},
		processors: fair.NewTurns(math.MaxInt32, half), long: fair.NewTurns(math.MaxInt32, longMax)}
}

// Used returns the bytes of all shared and large reservations. It can exceed the size of the Pool.
func (p *Pool) Used() int64 {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.shared + p.large
}

// Job is work whose reservations share a turn. It is safe for concurrent use. A nil Job has no
// limits.
type Job struct {
	pool *Pool
	user func() string

	computation computation
	turn        turn // Pool.mu guards it

	mu    sync.Mutex // guards what follows; held while kept waits, and taken before Pool.mu
	steps int        // that have begun and not ended
	kept  Reservation
}

// turn is the state of a job with large reservations.
type turn struct {
	bytes int64 // of these reservations; 0 without a turn
	user  string
	since time.Time
}

type jobKey struct{}

// WithJob returns a context with a new Job. user returns for which user the job works at present. A
// nil Pool returns ctx.
func (p *Pool) WithJob(ctx context.Context, user func() string) context.Context {
	if p == nil {
		return ctx
	}
	return context.WithValue(ctx, jobKey{}, &Job{pool: p, user: user})
}

// JobOf returns the Job of ctx, or nil.
func JobOf(ctx context.Context) *Job {
	j, _ := ctx.Value(jobKey{}).(*Job)
	return j
}

// User returns for which user the job works.
func (j *Job) User() string {
	if j == nil {
		return ""
	}
	return j.user()
}

// PoolBytes returns the size of the job's Pool. j must not be nil.
func (j *Job) PoolBytes() int64 { return j.pool.size }

// Overloaded reports that the job should end work that it can repeat later, to free memory.
func (j *Job) Overloaded() bool { return j != nil && j.pool.Overloaded != nil && j.pool.Overloaded() }

// CheckRoom returns ErrOverloaded if the job has the turn, and the process cannot allocate so many
// further bytes. Grow calls it. A job calls it again if it allocates long after its reservation.
func (j *Job) CheckRoom(bytes int64) error {
	if j.HasTurn() && j.pool.HasRoom != nil && !j.pool.HasRoom(bytes) {
		return fmt.Errorf("allocate %d MiB more: %w", (bytes+1<<20-1)>>20, ErrOverloaded)
	}
	return nil
}

// Step begins a part of the job in which Keep reserves memory, and returns the function that ends
// it. Steps may nest. The end of the outermost one releases the memory.
func (j *Job) Step() (end func()) {
	if j == nil {
		return func() {}
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.steps++
	return func() {
		j.mu.Lock()
		defer j.mu.Unlock()
		if j.steps--; j.steps == 0 {
			j.kept.Release()
			j.computation.endStep()
		}
	}
}

// Keep is Reservation.Grow for the present Step of the Job of ctx. It is for values that have no
// single owner. Outside a Step it does nothing.
func Keep(ctx context.Context, bytes int64) error {
	j := JobOf(ctx)
	if j == nil {
		return nil
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.steps == 0 {
		return nil
	}
	return j.kept.Grow(ctx, bytes)
}

// TryKeep is Keep for memory that only saves time. It never waits, and reports whether the job may
// use the bytes. It leaves three quarters of the Pool free.
func TryKeep(ctx context.Context, bytes int64) bool {
	j := JobOf(ctx)
	if j == nil || bytes <= SmallBytes {
		return true
	}
	if !j.mu.TryLock() { // another goroutine of the job may wait in Keep
		return false
	}
	defer j.mu.Unlock()
	p, user := j.pool, j.User()
	p.mu.Lock()
	defer p.mu.Unlock()
	if j.steps == 0 || bytes <= j.kept.bytes {
		return true
	}
	if j.kept.large || p.shared-j.kept.bytes+bytes > p.size/4 {
		return false
	}
	j.kept.job = j
	p.set(&j.kept, user, bytes, false)
	return true
}

// ReleaseKept releases the memory of Keep early. A job calls it before it waits for other jobs.
func (j *Job) ReleaseKept() {
	if j == nil {
		return
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	j.kept.Release()
}

// HasTurn reports whether the job has a large reservation.
func (j *Job) HasTurn() bool {
	if j == nil {
		return false
	}
	j.pool.mu.Lock()
	defer j.pool.mu.Unlock()
	return j.turn.bytes > 0
}

// Overdue reports whether the job has had the turn for limit, and another one waits.
func (j *Job) Overdue(limit time.Duration) bool {
	if j == nil {
		return false
	}
	p := j.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	return j.turn.bytes > 0 && len(p.waiting) > 0 && time.Since(j.turn.since) >= limit
}

// Reservation is the memory for one purpose. The zero value is empty. It is not safe for concurrent
// use, and belongs to one Job until Release.
type Reservation struct {
	job   *Job  // nil while it is small
	bytes int64 // 0 while it is small
	large bool
	owner string // the user for whose share it counts
}

// Grow raises the reservation to bytes, if it has less. It may wait. Its error wraps that of ctx,
// or ErrOverloaded.
func (r *Reservation) Grow(ctx context.Context, bytes int64) error {
	if bytes <= max(r.bytes, SmallBytes) {
		return nil
	}
	if r.job = JobOf(ctx); r.job == nil {
		return nil
	}
	p, w := r.job.pool, &request{Reservation: r, user: r.job.User(), wantedBytes: bytes, granted: make(chan struct{})}
	p.mu.Lock()
	before := *r
	w.rank, p.waiting = p.rank+bytes, append(p.waiting, w)
	p.dispatch()
	waits := r.bytes < bytes
	p.mu.Unlock()
	if waits {
		r.job.Idle()
	}
	select {
	case <-w.granted:
		err := r.job.CheckRoom(bytes - before.bytes)
		if err != nil { // undo the grant, or the next call would pass without a check
			r.shrink(before)
		}
		return err
	case <-ctx.Done():
	}
	// If the request was granted meanwhile, Release returns its bytes.
	p.mu.Lock()
	defer p.mu.Unlock()
	p.waiting = slices.DeleteFunc(p.waiting, func(other *request) bool { return other == w })
	return fmt.Errorf("wait for %d MiB of memory: %w", bytes>>20, ctx.Err())
}

// UpTo replaces the reservation with as much of bytes as it gets without the turn, and returns that
// size. It never waits. It is for work that can proceed in smaller steps.
func (r *Reservation) UpTo(ctx context.Context, bytes int64) int64 {
	r.Release()
	j := JobOf(ctx)
	if j == nil || bytes <= SmallBytes {
		return bytes
	}
	p, user := j.pool, j.User()
	p.mu.Lock()
	defer p.mu.Unlock()
	if bytes = min(bytes, p.room(r, user)); bytes <= SmallBytes {
		return SmallBytes
	}
	r.job = j
	p.set(r, user, bytes, false)
	return bytes
}

// Release empties the reservation.
func (r *Reservation) Release() {
	if r.job != nil {
		r.shrink(Reservation{})
	}
}

// shrink gives r an earlier state.
func (r *Reservation) shrink(to Reservation) {
	p := r.job.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	p.set(r, to.owner, to.bytes, to.large)
	r.job = to.job
	p.turns = slices.DeleteFunc(p.turns, func(j *Job) bool { return j.turn.bytes == 0 })
	p.dispatch()
}

// room returns the size that r may have as a shared reservation of a user. It needs mu.
func (p *Pool) room(r *Reservation, user string) int64 {
	if r.large {
		return 0
	}
	share := p.size - p.size/4 - p.sharedByUser[user]
	if r.owner == user {
		share += r.bytes
	}
	return min((p.size-p.shared+r.bytes)/2, share)
}

// set gives a reservation an owner, a size and a kind. It needs mu.
func (p *Pool) set(r *Reservation, user string, bytes int64, large bool) {
	count := func(bytes int64) {
		if r.large {
			p.large += bytes
			r.job.turn.bytes += bytes
			return
		}
		p.shared += bytes
		if p.sharedByUser[r.owner] += bytes; p.sharedByUser[r.owner] == 0 {
			delete(p.sharedByUser, r.owner)
		}
	}
	count(-r.bytes)
	r.owner, r.bytes, r.large = user, bytes, large
	count(r.bytes)
}

// dispatch grants the requests that need not wait. It needs mu.
func (p *Pool) dispatch() {
	p.waiting = slices.DeleteFunc(p.waiting, p.grant)
	if !p.mayBeginTurn() {
		return
	}
	// The user who has had the turn goes to the end. The first user without a turn gets it, for its
	// lowest rank.
	var last, others []*request
	for _, w := range p.waiting {
		if w.user == p.lastUser {
			last = append(last, w)
		} else {
			others = append(others, w)
		}
	}
	p.waiting = slices.Concat(others, last)
	next := p.waiting[slices.IndexFunc(p.waiting, p.userLacksTurn)]
	for _, w := range p.waiting {
		if w.user == next.user && w.rank < next.rank {
			next = w
		}
	}
	// next becomes large, even if a later grant has made room for it. Its release ends the turn.
	next.job.turn = turn{user: next.user, since: time.Now()}
	p.turns, p.lastUser, p.rank = append(p.turns, next.job), next.user, max(p.rank, next.rank)
	p.set(next.Reservation, next.user, next.wantedBytes, true)
	close(next.granted)
	p.waiting = slices.DeleteFunc(p.waiting, func(w *request) bool { return w == next })
	p.dispatch() // grants the job's other requests, and sets the timer for the next user
}

// mayBeginTurn reports whether a waiting request can get a turn now. If it is only too early, a
// timer calls dispatch again. It needs mu.
func (p *Pool) mayBeginTurn() bool {
	if len(p.turns) == 0 {
		return len(p.waiting) > 0
	}
	if p.HasRoom == nil || len(p.turns) == turnsMax || !slices.ContainsFunc(p.waiting, p.userLacksTurn) {
		return false
	}
	left := patience - time.Since(p.turns[len(p.turns)-1].turn.since)
	switch {
	case left <= 0:
		return true
	case p.impatience == nil:
		p.impatience = time.AfterFunc(left, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.dispatch()
		})
	default:
		p.impatience.Reset(left)
	}
	return false
}

// userLacksTurn reports whether no job has a turn for the user of a request. It needs mu.
func (p *Pool) userLacksTurn(w *request) bool {
	return !slices.ContainsFunc(p.turns, func(j *Job) bool { return j.turn.user == w.user })
}

// grant fulfills a request if it fits or its job has the turn, and reports that. It needs mu.
func (p *Pool) grant(w *request) bool {
	large := w.wantedBytes > p.room(w.Reservation, w.user)
	if large && w.job.turn.bytes == 0 {
		return false
	}
	p.set(w.Reservation, w.user, w.wantedBytes, large)
	close(w.granted)
	return true
}
