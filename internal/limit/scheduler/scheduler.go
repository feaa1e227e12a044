// Package scheduler runs the work that no producer or consumer waits for, on a bounded number of
// workers. However many jobs wait, only a few of them compete with requests for the processors.
//
//	Serial.Submit ─► queue of the job's Class ─► a worker of that Class
//
// Invariants:
//   - The jobs of one Serial, such as those of one table, never run at the same time. A job that
//     waits for another one holds no worker.
//   - Each Class has workers of its own. The first Class starts first, but no Class starves.
//   - Within a Class, users take turns, and each user's jobs start in the order of their arrival.
//   - Slow jobs cannot take all workers of a large Class. It has spare ones for users who have no
//     worker, and for Serials whose jobs have been quick. These jobs pass the others.
//
// Most jobs compute for some milliseconds, and wait for the bucket for much longer. So workers
// alone are no useful limit: enough of them for a distant bucket would fill all processors when the
// bucket is near. A job therefore counts against Config.Processors during its first Slice. A job
// that computes for longer must pace itself (package pace), or do that in another process.
//
// A worker is a goroutine that ends with its job, so an idle Scheduler has none. All methods are
// safe for concurrent use.
package scheduler

import (
	"container/list"
	"context"
	"runtime"
	"slices"
	"sync"
	"time"

	"tidewater/internal/loop"
	"tidewater/internal/observe/metrics"
)

// Class is a kind of job. The classes are in the order of their priority.
type Class int

// The classes of jobs.
const (
	// Reader is work for which a query or an operator waits.
	Reader Class = iota
	// Translate is a part of a commit that has begun, on this broker or on another one.
	Translate
	// Commit keeps a table within its target lag.
	Commit
	// Merge rewrites files, and takes much memory.
	Merge
	// Compact compacts logs, and merges their small segments.
	Compact
	// Upkeep removes what tables no longer need.
	Upkeep
	// Scrub looks for damage on the disks and in the bucket.
	Scrub
	classes
)

var (
	classNames = [classes]string{"reader", "translate", "commit", "merge", "compact", "upkeep", "scrub"}
	// workersMax limits the jobs of each class that run. A commit to a cloud store waits for a quarter
	// of a second, so 32 workers answer loads of a thousand tables in eight seconds. Compact and Scrub
	// have a worker for each of their loops, so that a bucket that hangs does not stop the local ones.
	workersMax = [classes]int{Reader: 32, Translate: 8, Commit: 16, Merge: 1, Compact: 3, Upkeep: 2, Scrub: 2}
)

const (
	// Slice is how long a job counts as using a processor. A small commit to a near store ends sooner.
	Slice = 20 * time.Millisecond
	// passedMax is how many jobs of higher classes may start while a job of a lower one could.
	passedMax = 8
	// A class has one spare worker for each spareShare of its workersMax.
	spareShare = 4
	// After a job that has taken slowAfter, its Serial counts as slow for slowFor.
	slowAfter, slowFor = 2 * time.Second, 5 * time.Minute
)

// Config configures a Scheduler.
type Config struct {
	// Processors is how many jobs may be in their first Slice; at least 1 is used.
	Processors int
}

// Scheduler has the queues and the workers of one broker.
type Scheduler struct {
	mu     sync.Mutex // guards what follows, and the fields of each Serial
	free   int        // processors
	queues [classes]queue
}

// ForBroker returns a Scheduler that leaves half of the processors to requests.
func ForBroker() *Scheduler { return New(Config{Processors: runtime.GOMAXPROCS(0) / 2}) }

// New returns a Scheduler without jobs.
func New(cfg Config) *Scheduler {
	s := &Scheduler{free: max(cfg.Processors, 1)}
	for class, workers := range workersMax {
		s.queues[class] = queue{workers: workers, byUser: map[string]*userJobs{}, runningFor: map[string]int{}}
	}
	return s
}

// Do runs one job for a user, who may be empty, and waits until it has ended. If ctx ends before
// the job begins, the job never runs, and Do returns the error of ctx.
func (s *Scheduler) Do(ctx context.Context, class Class, user string, run func()) error {
	serial, ended := s.Serial(), make(chan struct{})
	serial.Submit(class, user, func() {
		defer close(ended)
		run()
	})
	select {
	case <-ended:
	case <-ctx.Done():
	}
	serial.Close()
	select {
	case <-ended:
		return nil
	default:
		return ctx.Err()
	}
}

// Every runs step as a job after each pause, until ctx ends.
func (s *Scheduler) Every(ctx context.Context, class Class, pause time.Duration, step func()) error {
	return loop.Every(ctx, pause, func() { _ = s.Do(ctx, class, "", step) }) // the error ends the loop, too
}

// Serial is a series of jobs that run one at a time. What a job writes is visible to the next one.
type Serial struct {
	scheduler *Scheduler
	running   *queue // of the job that runs; nil if none does
	user      string // of that job
	slowUntil time.Time
	queued    list.List // of *job, in all classes
	closed    bool
	worker    sync.WaitGroup
}

// Serial returns a new Serial.
func (s *Scheduler) Serial() *Serial { return &Serial{scheduler: s} }

// Submit queues a job for a user, who may be empty. It does not wait. The caller must bound the
// number of its jobs. A job waits for another job only in Yield. withdraw removes the job if it has
// not begun, and reports whether it has removed it.
func (r *Serial) Submit(class Class, user string, run func()) (withdraw func() bool) {
	s, j := r.scheduler, &job{serial: r, user: user, run: run}
	s.mu.Lock()
	defer s.mu.Unlock()
	if !r.closed {
		s.queues[class].push(j)
		s.dispatch()
	}
	return func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		return j.remove()
	}
}

// Yield calls wait without a worker, and then waits for one. Only the job that runs may call it. No
// other job of the Serial starts meanwhile.
func (r *Serial) Yield(wait func()) {
	s := r.scheduler
	s.mu.Lock()
	q := r.running
	s.release(q, r.user)
	s.mu.Unlock()
	defer func() {
		resumed := make(chan struct{})
		s.mu.Lock()
		q.resuming = append(q.resuming, &job{serial: r, user: r.user, run: func() { close(resumed) }})
		s.dispatch()
		s.mu.Unlock()
		<-resumed
	}()
	wait()
}

// release frees a worker. The caller holds mu.
func (s *Scheduler) release(q *queue, user string) {
	q.count(user, -1)
	s.dispatch()
}

// Close waits for the job that runs. Queued jobs and later ones never run. Their memory is free at
// once, even if their user gets no worker for a long time.
func (r *Serial) Close() {
	r.scheduler.mu.Lock()
	r.closed = true
	for r.queued.Len() > 0 {
		r.queued.Front().Value.(*job).remove()
	}
	r.scheduler.mu.Unlock()
	r.worker.Wait()
}

// dispatch starts all jobs that may start. The caller holds mu.
func (s *Scheduler) dispatch() {
	now := time.Now()
	// Jobs that have begun come first.
	for class := range s.queues {
		q := &s.queues[class]
		q.resuming = slices.DeleteFunc(q.resuming, func(j *job) bool {
			if !q.admits(j, now) {
				return false
			}
			q.count(j.user, 1)
			j.run()
			return true
		})
	}
	for s.free > 0 {
		var chosen *queue
		var first *job
		for class := range s.queues {
			q := &s.queues[class]
			j := q.next(now)
			if j == nil {
				continue
			}
			if q.passed++; chosen == nil || q.passed > passedMax {
				chosen, first = q, j
			}
		}
		if chosen == nil {
			return
		}
		chosen.passed = 0
		chosen.take(first)
		s.start(chosen, first)
	}
}

// start runs a job of q on a new worker. The caller holds mu.
func (s *Scheduler) start(q *queue, j *job) {
	s.free--
	q.count(j.user, 1)
	j.serial.running, j.serial.user = q, j.user
	slice := time.AfterFunc(Slice, func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.free++
		s.dispatch()
	})
	j.serial.worker.Go(func() {
		began := time.Now()
		j.run()
		s.mu.Lock()
		defer s.mu.Unlock()
		if slice.Stop() { // else the timer releases the processor
			s.free++
		}
		j.serial.running = nil
		if now := time.Now(); now.Sub(began) >= slowAfter {
			j.serial.slowUntil = now.Add(slowFor)
		}
		s.release(q, j.user)
	})
}

// Metrics returns this package's metrics.
func (s *Scheduler) Metrics() metrics.Collector {
	each := func(count func(*queue) int) func() []metrics.Sample {
		return func() (out []metrics.Sample) {
			s.mu.Lock()
			defer s.mu.Unlock()
			for class, name := range classNames {
				out = append(out, metrics.Of(float64(count(&s.queues[class])), name))
			}
			return out
		}
	}
	return metrics.Collector{
		metrics.Gauges("background_jobs_waiting", "Background jobs that wait for a worker. "+
			"The classes reader, translate, commit, merge and upkeep are for tables, and compact and scrub for logs.", []string{"class"},
			each(func(q *queue) int { return q.waiting })),
		metrics.Gauges("background_jobs_running", "Background jobs that run.", []string{"class"}, each(func(q *queue) int { return q.running })),
	}
}
