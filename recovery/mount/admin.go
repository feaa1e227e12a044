package mount

import (
	"fmt"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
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
