package mount

import (
	"context"
	"errors"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/loop"
)

// copyBackEvery is the pause between two looks at a job of CopyBack.
const copyBackEvery = 100 * time.Millisecond

// CopyBack restores topics as they were at a time, one after the other. It completes a restore of
// the cluster to a time before these topics were renamed by an unmount and a mount. Their objects
// belong to the mounted topic, so they need copies.
//
// The names are set aside until then. If a job fails or the broker stops, the cluster's status says
// how to run it again.
func (s *Service) CopyBack(ctx context.Context, topics []string, at time.Time) {
	for _, name := range topics {
		if s.cfg.Controller.View().TopicByName(name) != nil {
			continue
		}
		// A job logs its own result.
		var job Job
		for !job.Done {
			var err error
			if job.ID == "" {
				job, err = s.Begin(Request{Action: Restore, Topic: name, At: at})
			} else {
				job, err = s.Job(job.ID)
			}
			// ErrNotReady means that other jobs have all places.
			if err != nil && !errors.Is(err, cluster.ErrNotReady) || loop.Sleep(ctx, copyBackEvery) != nil {
				break
			}
		}
	}
}
