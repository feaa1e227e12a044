package transform

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
	"tidewater/transform/api"
)

// behindMax is how long a transform may be behind its input before that is a problem.
const behindMax = time.Minute

// progress is how a transform does in the partitions that this broker leads.
type progress struct {
	lag      int64         // offsets that are left to read
	behind   time.Duration // since a partition last had read everything; the longest
	retrying []string      // some errors
}

func (r *runner) progress(now time.Time) (p progress) {
	for _, k := range r.allTasks() {
		since := k.behindSince.Load()
		if since == 0 {
			continue
		}
		p.behind = max(p.behind, now.Sub(time.Unix(0, since)))
		if err := k.retrying.Load(); err != nil && len(p.retrying) < retryingMax {
			p.retrying = append(p.retrying, *err)
		}
		if log, err := r.s.cfg.Partition(k.id()); err == nil {
			if offsets, err := log.Offsets(); err == nil {
				p.lag += max(int64(offsets.LastStable)-max(k.next.Load(), int64(offsets.LogStart)), 0)
			}
		}
	}
	return p
}

func (s *Service) allRunners() (all []*runner) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, name := range slices.Sorted(maps.Keys(s.runners)) {
		all = append(all, s.runners[name])
	}
	return all
}

// reported returns the transforms whose state this broker reports: all on the controller's leader.
func (s *Service) reported() []*cluster.Transform {
	if !s.open.Load() || !s.cfg.Controller.Leadership().Leading {
		return nil
	}
	return s.cfg.Controller.View().Transforms()
}

func stopped(t *cluster.Transform) bool {
	return t.State == cluster.TransformStopped || t.State == cluster.TransformHeld
}

// Problems returns the source of the transforms that have stopped, or are far behind.
func (s *Service) Problems() []admin.Source {
	return []admin.Source{{Kind: admin.ProblemTransform, Find: s.problems}}
}

// noteUnsealed implements guest.Host.Unsealed.
func (s *Service) noteUnsealed(cause string) { s.unsealed.Store(&cause) }

func (s *Service) problems(now time.Time) (all []problem.Problem) {
	if cause := s.unsealed.Load(); cause != nil {
		all = append(all, problem.Problem{Cause: "the code of transforms runs without a seccomp filter: " + *cause,
			Remedy: "restart the broker where it may install seccomp filters, or turn transforms off with transforms=false"})
	}
	for _, t := range s.reported() {
		if stopped(t) {
			all = append(all, problem.Problem{Cause: fmt.Sprintf("transform %s has stopped: %s", t.Name, t.Cause),
				Remedy: fmt.Sprintf("see 'tidewater transform describe %s'", t.Name)})
		}
	}
	for _, r := range s.allRunners() {
		p := r.progress(now)
		if p.behind < behindMax {
			continue
		}
		found := problem.Problem{
			Cause:  fmt.Sprintf("transform %s has been behind its input for %s, and has %d offsets left here", r.t.Name, p.behind.Round(time.Second), p.lag),
			Remedy: "if the lag does not fall, make its code faster, or raise its user's quotas or the brokers' memory",
		}
		if len(p.retrying) > 0 {
			found.Cause, found.Remedy = found.Cause+": "+p.retrying[0], "the transform goes on by itself when that error has ended"
		}
		all = append(all, found)
	}
	return all
}

// Metrics returns the metrics of transforms.
func (s *Service) Metrics() metrics.Collector {
	label := []string{"transform"}
	ofRunners := func(value func(progress) float64) func() []metrics.Sample {
		return func() (all []metrics.Sample) {
			for _, r := range s.allRunners() {
				all = append(all, metrics.Of(value(r.progress(time.Now())), r.t.Name))
			}
			return all
		}
	}
	ofHistories := func(value func(api.Counts) int64) func() []metrics.Sample {
		return func() (all []metrics.Sample) {
			s.mu.Lock()
			defer s.mu.Unlock()
			for name, h := range s.histories {
				all = append(all, metrics.Of(float64(value(h.counts())), name))
			}
			return all
		}
	}
	return metrics.Collector{
		metrics.Gauges("transform_stopped", "1 while a transform has stopped and needs a person; only the controller's leader reports it.", label,
			func() (all []metrics.Sample) {
				for _, t := range s.reported() {
					all = append(all, metrics.Of(metrics.Flag(stopped(t)), t.Name))
				}
				return all
			}),
		metrics.Gauges("transform_lag_records", "Offsets that a running transform has left to read in the partitions that this broker leads.", label,
			ofRunners(func(p progress) float64 { return float64(p.lag) })),
		metrics.Gauges("transform_behind_seconds", "Time since a running transform last had read all of a partition that this broker leads.", label,
			ofRunners(func(p progress) float64 { return p.behind.Seconds() })),
		metrics.Counters("transform_read_records_total", "Input records in a transform's committed transactions.", "transform",
			ofHistories(func(c api.Counts) int64 { return c.Read })),
		metrics.Counters("transform_written_records_total", "Output records in a transform's committed transactions.", "transform",
			ofHistories(func(c api.Counts) int64 { return c.Written })),
		metrics.Counters("transform_dead_letters_total", "Input records that a transform has written to its dead-letter topic.", "transform",
			ofHistories(func(c api.Counts) int64 { return c.DeadLetters })),
		metrics.Gauge("transform_processes", "Child processes that run transforms.", func() float64 { return float64(s.slots.used()) }),
		metrics.Counter("transform_evictions_total", "Processes of transforms that were ended in exhausted memory, so that another user's transform could run.",
			func() float64 { return float64(s.slots.evictions.Load()) }),
	}
}
