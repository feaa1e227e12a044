package mount

import (
	"fmt"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/console/report"
)

// Admin returns the jobs of the service for the admin API.
func (s *Service) Admin() *admin.TopicJobs {
	return &admin.TopicJobs{
		Status: func(id string) (any, error) { return s.Job(id) },
		Begin: func(decode admin.Decode) (any, error) {
			var r Request
			if err := decode(&r); err != nil {
				return nil, fmt.Errorf("%w: %w", cluster.ErrInvalidRequest, err)
			}
			return s.Begin(r)
		},
	}
}

// Reported returns the jobs for the console, without those that change nothing. A nil Service has
// none.
func (s *Service) Reported() (all []report.Job) {
	if s == nil {
		return nil
	}
	for _, j := range s.Jobs() {
		if r := j.Request; r.Action != List && !r.DryRun {
			all = append(all, report.Job{Began: j.Began, Action: string(r.Action), Topic: r.Topic, As: r.As,
				Step: j.State.Step, Done: j.State.Done, Error: j.State.Error})
		}
	}
	return all
}
