package admin

import (
	"fmt"
	"net/http"

	"tidewater/broker/cluster"
)

// TopicJobs unmount, mount and restore topics (package recovery/mount). They may take longer than a
// request, so Begin only starts one.
type TopicJobs struct {
	Begin  func(request Decode) (any, error)
	Status func(id string) (any, error)
}

var errNoJobs = fmt.Errorf("%w: this broker has no bucket or only serves reads, so it cannot unmount, mount or restore topics", cluster.ErrInvalidRequest)

func (c *Cluster) beginTopicJob(r *http.Request) (any, error) {
	request, err := decodeLater(r)
	if err != nil {
		return nil, err
	}
	if c.TopicJobs == nil {
		return nil, errNoJobs
	}
	return c.TopicJobs.Begin(request)
}

func (c *Cluster) topicJob(r *http.Request) (any, error) {
	if c.TopicJobs == nil {
		return nil, errNoJobs
	}
	return c.TopicJobs.Status(r.PathValue("id"))
}
