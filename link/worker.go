package link

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/guard"
	"tidewater/internal/loop"
	"tidewater/link/source"
)

const (
	// pollEvery is the pause between two looks at the source.
	pollEvery = 5 * time.Second
	// stepTimeout limits one step of a job, so that a silent source cannot hold it.
	stepTimeout = 2 * time.Minute
	// leadEvery is how often a broker checks whether it leads the controller, while links exist.
	leadEvery = time.Second
)

// A job is work that the controller's leader repeats for one link, in a goroutine of its own.
type job struct {
	name string // completes "failed to"
	// step gets the newest link, and a client that reads its source. It runs every pollEvery, unless
	// the link is paused or the source is another cluster. Describe shows its notes and its error.
	step func(ctx context.Context, l *cluster.Link, from *source.Client) (notes []string, err error)
}

// jobs returns the jobs of a new worker.
func (s *Service) jobs(w *worker) []job {
	return []job{
		{"follow topics", w.topics.step},
		{"copy records", s.watchFetchers},
		{"measure the lag", w.lag.step},
		{"copy the offsets of groups", s.copyGroups},
		{"copy schemas", s.copySchemas},
		{"copy ACLs", s.copyACLs},
		{"watch the topics that are cut over", s.watchCutOver},
	}
}

// outcome is how the last step of a job has ended.
type outcome struct {
	notes        []string
	err          error
	failingSince time.Time
}

// worker runs the jobs of one link.
type worker struct {
	link    *cluster.Link // a new revision gets a new worker
	cancel  context.CancelFunc
	running sync.WaitGroup
	topics  topicFollower
	lag     lagMeter
	// lagWaiters is nil unless the worker was started. Each waiter has room for its result.
	lagWaiters chan chan lagRound

	mu       sync.Mutex
	outcomes map[string]outcome // by job
}

// Run keeps a worker for each link that is not paused, while this broker leads the controller.
func (s *Service) Run(ctx context.Context) error {
	defer s.groups.Close()
	defer s.keepWorkers(ctx, nil)
	defer s.keepMovers(ctx, false)
	defer s.verifier.close()
	for last := s.cfg.Controller.View(); ; {
		v := s.cfg.Controller.View()
		s.logForgottenBlocks(last, v)
		last = v
		links := v.Links()
		var again <-chan time.Time
		if len(links) > 0 {
			again = time.After(leadEvery)
		}
		s.keepMovers(ctx, s.leads())
		s.keepWorkers(ctx, slices.DeleteFunc(links, func(l *cluster.Link) bool { return l.Paused || !s.leads() }))
		select {
		case <-ctx.Done():
			return nil
		case <-again:
		case <-s.wake:
		}
	}
}

// leads reports whether this broker manages the links.
func (s *Service) leads() bool {
	return s.open.Load() && s.cfg.Controller.Leadership().Ready && !s.cfg.Controller.View().Restoring()
}

// keepWorkers stops and starts workers until they are those of links.
func (s *Service) keepWorkers(ctx context.Context, links []*cluster.Link) {
	next := map[string]*worker{}
	for name, w := range s.workers {
		if slices.Contains(links, w.link) {
			next[name] = w
		} else {
			w.cancel()
			w.running.Wait()
		}
	}
	for _, l := range links {
		if next[l.Name] == nil {
			next[l.Name] = s.startWorker(ctx, l)
		}
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.workers = next
}

// worker returns the worker of a link, or an empty one if this broker runs none.
func (s *Service) worker(link string) *worker {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.workers[link]; w != nil {
		return w
	}
	return s.newWorker(nil)
}

func (s *Service) newWorker(l *cluster.Link) *worker {
	return &worker{link: l, topics: topicFollower{controller: s.cfg.Controller}, lag: lagMeter{cfg: &s.cfg}, outcomes: map[string]outcome{}}
}

func (s *Service) startWorker(ctx context.Context, l *cluster.Link) *worker {
	w := s.newWorker(l)
	ctx, w.cancel = context.WithCancel(ctx)
	w.lagWaiters = make(chan chan lagRound)
	w.running.Go(func() { s.serveLags(ctx, w) })
	for _, j := range s.jobs(w) {
		w.running.Go(func() { s.repeat(ctx, w, j) })
	}
	return w
}

// repeat runs a job until ctx ends. Each job has its own client, so that none waits behind the
// requests of another.
func (s *Service) repeat(ctx context.Context, w *worker, j job) {
	var from *source.Client
	step := func() (notes []string, err error) {
		ctx, cancel := context.WithTimeout(ctx, stepTimeout)
		defer cancel()
		if from == nil {
			if from, err = source.Open(s.sourceConfig(w.link)); err != nil {
				return nil, err
			}
		}
		if err := checkCluster(ctx, w.link, from); err != nil {
			return nil, err
		}
		return j.step(ctx, w.link, from)
	}
	for ctx.Err() == nil {
		var o outcome
		o.err = guard.Call(func() (err error) { o.notes, err = step(); return err })
		if ctx.Err() == nil && w.record(j.name, o) {
			s.cfg.Log.Warn("link job failed; retrying", "link", w.link.Name, "job", j.name, "error", printable(o.err.Error()))
		}
		_ = loop.Sleep(ctx, pollEvery) // the loop checks ctx
	}
	if from != nil {
		from.Close()
	}
}

// record keeps the outcome of a step, and reports whether the job has begun to fail.
func (w *worker) record(job string, o outcome) (began bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	last := w.outcomes[job]
	o.failingSince = last.failingSince
	if began = o.err != nil && last.err == nil; began {
		o.failingSince = time.Now()
	}
	w.outcomes[job] = o
	return began
}

// report returns the notes of all jobs, and the errors of those that began to fail before a time.
func (w *worker) report(before time.Time) (notes, failures []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, job := range slices.Sorted(maps.Keys(w.outcomes)) {
		o := w.outcomes[job]
		for _, note := range o.notes {
			notes = append(notes, printable(note))
		}
		if o.err != nil && o.failingSince.Before(before) {
			failures = append(failures, printable(fmt.Sprintf("failed to %s: %v", job, o.err)))
		}
	}
	return notes, failures
}
