package admin

import (
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Durations are the metrics of how long things take: what clients waited for,
// and the part of it that was the disk's.
type Durations struct {
	Requests *prometheus.HistogramVec
	apis     [kmsg.MaxKey + 1][]string // the label of each, made once
	Flushes  *prometheus.HistogramVec
}

// NewDurations returns metrics without any observation.
func NewDurations() *Durations {
	buckets := prometheus.ExponentialBuckets(0.0005, 2, 15) // to 8 s
	d := &Durations{
		Requests: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "tidewater_kafka_request_seconds", Buckets: buckets,
			Help: "Time from reading a request to completing its response, by API. " +
				"A Produce includes the wait for its flush, a Fetch the wait that the client allows.",
		}, []string{"api"}),
		Flushes: prometheus.NewHistogramVec(prometheus.HistogramOpts{
			Name: "tidewater_journal_flush_seconds", Buckets: buckets,
			Help: "Time to write and sync the pending journal entries, by data directory. Every ack waits for a flush.",
		}, []string{"dir"}),
	}
	for key := range d.apis {
		d.apis[key] = []string{kmsg.NameForKey(int16(key))}
	}
	return d
}

// Request counts a Kafka request that was answered.
func (d *Durations) Request(api int16, took time.Duration) {
	d.Requests.WithLabelValues(d.apis[api]...).Observe(took.Seconds())
}
