package link

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
)

// failingMax is how long a link may fail before that is a problem.
const failingMax = time.Minute

// reported returns the links that this broker reports on: all on the controller's leader.
func (s *Service) reported() []*cluster.Link {
	if !s.leads() {
		return nil
	}
	return s.cfg.Controller.View().Links()
}

// Problems returns the source of the links that need a person.
func (s *Service) Problems() []admin.Source {
	return []admin.Source{{Kind: admin.ProblemLink, Find: s.problems}}
}

func (s *Service) problems(now time.Time) (all []problem.Problem) {
	for _, l := range s.reported() {
		for _, cause := range s.troubles(l, now) {
			all = append(all, problem.Problem{Cause: fmt.Sprintf("link %s: %s", l.Name, cause),
				Remedy: fmt.Sprintf("see 'tidewater link describe %s'", l.Name)})
		}
	}
	return all
}

// troubles returns what is wrong with a link. All its topics share one line.
func (s *Service) troubles(l *cluster.Link, now time.Time) []string {
	w := s.worker(l.Name)
	_, all := w.report(now.Add(-failingMax))
	if l.Cause != "" {
		all = append(all, l.Cause)
	}
	causes := map[string]string{}
	maps.Copy(causes, w.topics.lastFaults())
	for _, m := range s.cfg.Controller.View().Mirrors(l.Name) {
		overdue := m.Switch != nil && now.Add(-failingMax).UnixMilli() > m.Switch.DeadlineMs
		if m.State == cluster.MirrorStopped || m.State == cluster.MirrorCutOver && m.Cause != "" || overdue {
			_, causes[m.Name] = s.moveOf(m)
		}
	}
	if len(causes) > 0 {
		first := slices.Min(slices.Collect(maps.Keys(causes)))
		all = append(all, printable(fmt.Sprintf("topic %s does not follow the source (1 of %d): %s", first, len(causes), causes[first])))
	}
	return all
}

// Metrics returns the metrics of links.
func (s *Service) Metrics() metrics.Collector {
	return metrics.Collector{
		metrics.Gauges("link_topics", "Mirror topics of a link by state; only the controller's leader reports it.", []string{"link", "state"},
			func() (all []metrics.Sample) {
				for _, l := range s.reported() {
					for state, n := range summary(s.cfg.Controller.View(), l).States {
						all = append(all, metrics.Of(float64(n), l.Name, state))
					}
				}
				return all
			}),
		metrics.Gauges("link_lag_records", "Offsets that a link had left to copy when it last reached its source; only the controller's leader reports it.",
			[]string{"link"}, func() (all []metrics.Sample) {
				for _, l := range s.reported() {
					lags, sum := s.worker(l.Name).lag.lastLags(), 0.0
					for _, lag := range lags {
						sum += float64(max(lag.offsets, 0))
					}
					if len(lags) > 0 {
						all = append(all, metrics.Of(sum, l.Name))
					}
				}
				return all
			}),
	}
}
