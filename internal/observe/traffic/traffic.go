// Package traffic counts the bytes, records and requests of each topic, for the metrics.
//
// broker/kafka adds to the counters. That takes no lock and allocates nothing, except for the first
// request of a topic. One goroutine of the broker calls Update, which forgets deleted topics and
// ranks the others. A scrape shows the busiest topics only, because clients decide how many topics
// there are. Nothing survives a restart.
package traffic

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
)

const (
	// UpdateEvery is how often Topics.Update is to be called.
	UpdateEvery = 10 * time.Second
	// shownMax is how many topics a scrape shows. Each has eight time series.
	shownMax = 1000
	// At each Update, a topic's score loses one part in decay. Bytes then count half after six minutes,
	// so a topic stays in the metrics between its bursts.
	decay = 50
)

// Flow counts one direction of a topic's traffic.
type Flow struct {
	Requests, Errors, Bytes, Records atomic.Int64
}

// Add counts record batches of this size, with this many records.
func (f *Flow) Add(bytes, records int) {
	f.Bytes.Add(int64(bytes))
	f.Records.Add(int64(records))
}

// Topic has the counters of a topic.
type Topic struct {
	Produce, Fetch Flow

	id     record.TopicID
	score  atomic.Int64 // recent bytes
	scored int64        // the bytes at the last Update, which owns the field
}

// Topics has the counters of all topics that had a request. The zero value is ready for use.
type Topics struct {
	byID sync.Map // record.TopicID to *Topic
}

// Names returns the names of the topics that exist at the time of the call. The name of any other
// topic is "".
type Names func() func(record.TopicID) string

// Of returns the counters of a topic. The caller has checked that the topic exists, so that a
// client cannot fill the memory with made-up ids.
func (ts *Topics) Of(id record.TopicID) *Topic {
	t, ok := ts.byID.Load(id)
	if !ok {
		t, _ = ts.byID.LoadOrStore(id, &Topic{id: id})
	}
	return t.(*Topic)
}

// rankedTopic is a topic at one moment.
type rankedTopic struct {
	*Topic
	name string // "" if it was deleted
	rank int64  // its score
}

func (ts *Topics) list(names Names) (all []rankedTopic) {
	ts.byID.Range(func(_, t any) bool {
		all = append(all, rankedTopic{Topic: t.(*Topic)})
		return true
	})
	// Read the names last. Older names could lack a new topic, which would then seem deleted.
	name := names()
	for i := range all {
		all[i].name, all[i].rank = name(all[i].id), all[i].score.Load()
	}
	return all
}

// Update forgets deleted topics, and ranks the others by their recent bytes. It has one caller.
func (ts *Topics) Update(names Names) {
	for _, t := range ts.list(names) {
		if t.name == "" {
			ts.byID.Delete(t.id)
			continue
		}
		bytes := t.Produce.Bytes.Load() + t.Fetch.Bytes.Load()
		t.score.Store(t.rank - (t.rank+decay-1)/decay + bytes - t.scored)
		t.scored = bytes
	}
}

// busiest returns at most shownMax existing topics, and how many more there are.
func (ts *Topics) busiest(names Names) (shown []rankedTopic, leftOut int) {
	all := slices.DeleteFunc(ts.list(names), func(t rankedTopic) bool { return t.name == "" })
	if len(all) <= shownMax {
		return all, 0
	}
	slices.SortFunc(all, func(a, b rankedTopic) int { return cmp.Or(cmp.Compare(b.rank, a.rank), cmp.Compare(a.name, b.name)) })
	return all[:shownMax], len(all) - shownMax
}

// Metrics returns the counters of the busiest topics.
func (ts *Topics) Metrics(names Names) metrics.Collector {
	family := func(name, help string, counter func(*Topic) *atomic.Int64) metrics.Family {
		return metrics.Counters(name, help, "topic", func() []metrics.Sample {
			shown, _ := ts.busiest(names)
			out := make([]metrics.Sample, len(shown))
			for i, t := range shown {
				out[i] = metrics.Of(float64(counter(t.Topic).Load()), t.name)
			}
			return out
		})
	}
	return metrics.Collector{
		family("topic_produce_bytes_total", "Bytes of the record batches that a topic accepted, as producers compressed them.",
			func(t *Topic) *atomic.Int64 { return &t.Produce.Bytes }),
		family("topic_produce_records_total", "Records that a topic accepted. A batch that an idempotent producer sent again counts again.",
			func(t *Topic) *atomic.Int64 { return &t.Produce.Records }),
		family("topic_produce_requests_total", "Produce requests with a batch for a topic.",
			func(t *Topic) *atomic.Int64 { return &t.Produce.Requests }),
		family("topic_produce_errors_total", "Record batches that a topic refused or failed to commit.",
			func(t *Topic) *atomic.Int64 { return &t.Produce.Errors }),
		family("topic_fetch_bytes_total", "Bytes of a topic's record batches that were sent to consumers and share groups.",
			func(t *Topic) *atomic.Int64 { return &t.Fetch.Bytes }),
		family("topic_fetch_records_total", "Records in the batches of a topic that were sent to consumers, and records that share groups acquired.",
			func(t *Topic) *atomic.Int64 { return &t.Fetch.Records }),
		family("topic_fetch_requests_total", "Fetch and ShareFetch requests that returned records of a topic.",
			func(t *Topic) *atomic.Int64 { return &t.Fetch.Requests }),
		family("topic_fetch_errors_total", "Reads of a topic's partitions that a Fetch answered with an error code.",
			func(t *Topic) *atomic.Int64 { return &t.Fetch.Errors }),
		metrics.Gauge("topic_traffic_left_out",
			"Topics whose produce and fetch counters this broker does not report, because it reports only the thousand with the most recent bytes.",
			func() float64 {
				_, n := ts.busiest(names)
				return float64(n)
			}),
	}
}
