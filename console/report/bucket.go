package report

import "time"

// Bucket is what a broker knows of its work with the bucket.
type Bucket struct {
	// Currency is empty if the broker has no prices. StorageCost is per month, for the segments of the
	// partitions that it leads. RequestCost is what its requests have cost since it started.
	Currency    string  `json:"currency,omitempty"`
	StorageCost float64 `json:"storage_cost,omitempty"`
	RequestCost float64 `json:"request_cost,omitempty"`
	// Uptime is the time since that start.
	Uptime time.Duration `json:"uptime_ns"`
	Jobs   []Job         `json:"jobs,omitempty"`
}

// Job is an unmount, a mount or a restore of a topic. As is the name of the new topic, if that
// differs.
type Job struct {
	Began  time.Time `json:"began"`
	Action string    `json:"action"`
	Topic  string    `json:"topic"`
	As     string    `json:"as,omitempty"`
	Step   string    `json:"step"`
	Done   bool      `json:"done"`
	Error  string    `json:"error,omitempty"`
}

func (s *Service) bucket() *Bucket {
	b := &Bucket{RequestCost: s.sum("bucket_request_cost_total"), Uptime: time.Since(s.cfg.Started), Jobs: s.cfg.Jobs()}
	for _, cost := range s.cfg.Metrics.Samples("bucket_segments_monthly_cost") {
		b.Currency, b.StorageCost = cost.Labels[0], cost.Value
	}
	return b
}
