// Package report collects what the console shows and the Kafka API does not have: where the records
// of each partition lie, disks, and a day of history. Every broker reports on itself.
//
//	page ▸ Service.Ask ▸ this broker's Service           ◂ Run takes a sample every five seconds
//	                  └▸ rpc.Report ▸ the others' Service
//
// A broker that does not answer within askTimeout is named in Reports.Missing, and the rest is
// shown. Reports know no ACLs: the console filters them.
//
// Run is the only loop. Service.mu guards the history, which is bounded and ends with the process.
package report

import (
	"context"
	"encoding/json"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"tidewater/broker/peer/rpc"
	"tidewater/internal/logio"
	"tidewater/internal/observe/metrics"
)

const (
	// askTimeout limits the wait for other brokers, and timestampsTimeout the reads for Request.Times.
	askTimeout        = 3 * time.Second
	timestampsTimeout = time.Second
	// TimesMax limits Request.Times. Each may be a read from the bucket.
	TimesMax = 64
	// SlowAfter is the Partition.Waiting from which a partition counts as slow.
	SlowAfter = 500 * time.Millisecond
	// awaitedTimeout limits the search for the brokers that all slow partitions wait for.
	awaitedTimeout = 500 * time.Millisecond
)

// Request says what a report should have. Disks and the newest values are always there.
type Request struct {
	// Partitions asks for those of Topic, or of all topics if it is empty.
	Partitions bool   `json:"partitions,omitempty"`
	Topic      string `json:"topic,omitempty"`
	// Series asks for the history of these series, over Span and up to End (Unix seconds).
	Series []string `json:"series,omitempty"`
	Span   Span     `json:"span,omitempty"`
	End    int64    `json:"end,omitempty"`
	// Times asks for the timestamps of records.
	Times []Position `json:"times,omitempty"`
	// Group asks for the readings of a group, and for the consumers that are throttled.
	Group string `json:"group,omitempty"`
	// Bucket asks for Report.Bucket.
	Bucket bool `json:"bucket,omitempty"`
}

// Position is the place of a record.
type Position struct {
	Topic     string `json:"topic"`
	Partition int32  `json:"partition"`
	Offset    int64  `json:"offset"`
}

// Report is what one broker says about itself.
type Report struct {
	Node       int32       `json:"node"`
	Started    time.Time   `json:"started"`
	Disks      []Disk      `json:"disks"`
	Partitions []Partition `json:"partitions,omitempty"`
	// Latest has the newest value of each series. Series has Points values of those that were asked
	// for, with Gap where there is none.
	Latest map[string]float64   `json:"latest"`
	Series map[string][]float64 `json:"series,omitempty"`
	// Files counts the data files of the tables that the broker writes, by topic.
	Files map[string]int64 `json:"files,omitempty"`
	// DeadLetters counts their dead letters since the broker began to write them, by topic.
	DeadLetters map[string]int64 `json:"dead_letters,omitempty"`
	// FailingTables has the topics whose tables the broker should write, and does not.
	FailingTables map[string]bool `json:"failing_tables,omitempty"`
	// Elsewhere has, with Request.Partitions, those that are in another catalog, by topic.
	Elsewhere map[string]ExternalTable `json:"elsewhere,omitempty"`
	// Times are in the order of the request, in Unix milliseconds; 0 where the broker does not know.
	Times     []int64         `json:"times,omitempty"`
	Readings  []GroupProgress `json:"readings,omitempty"`
	Throttled []Consumer      `json:"throttled,omitempty"`
	Bucket    *Bucket         `json:"bucket,omitempty"`
}

// ExternalTable is a table in an external catalog, or its publication to Glue: see
// tables.ExternalState.
type ExternalTable struct {
	Table     string    `json:"table,omitempty"`
	Error     string    `json:"error,omitempty"`
	Published time.Time `json:"published,omitzero"`
}

// Disk is a data directory. Total and Free are -1 if they are unknown.
type Disk struct {
	Path     string `json:"path"`
	Total    int64  `json:"total"`
	Free     int64  `json:"free"`
	Replicas int    `json:"replicas"`
	Failure  string `json:"failure,omitempty"`
}

// Partition is a replica. Only its leader reports the fields from Leads on.
//
//	Start ──── bucket ──── LocalStart ──── disk ──── MemoryStart ──── memory ──── End
type Partition struct {
	Topic     string `json:"topic"`
	Number    int32  `json:"number"`
	DiskBytes int64  `json:"disk_bytes,omitempty"`
	// LogEnd is the exclusive end of the replica's own log.
	LogEnd int64 `json:"log_end,omitempty"`
	// Node is the broker that has the replica. Reports.Topics sets it.
	Node int32 `json:"-"`

	Leads       bool  `json:"leads,omitempty"`
	Start       int64 `json:"start,omitempty"`
	LocalStart  int64 `json:"local_start,omitempty"`
	MemoryStart int64 `json:"memory_start,omitempty"`
	End         int64 `json:"end,omitempty"` // the high watermark
	// BucketEnd and TableEnd are the exclusive ends of the copies. The bucket's includes tail objects.
	BucketEnd int64 `json:"bucket_end,omitempty"`
	TableEnd  int64 `json:"table_end,omitempty"`
	HasTable  bool  `json:"has_table,omitempty"`
	// BucketBytes are in segments or tail objects. Bytes counts each record once, wherever it is.
	BucketBytes int64 `json:"bucket_bytes,omitempty"`
	Bytes       int64 `json:"bytes,omitempty"`
	// Rate is how many records were written per second, between the last two samples.
	// MeanRate is the same over about half a minute.
	Rate     float64 `json:"rate,omitempty"`
	MeanRate float64 `json:"mean_rate,omitempty"`
	// EarlierEnd is the high watermark of five to ten seconds ago.
	EarlierEnd int64 `json:"earlier_end,omitempty"`
	// Undecided counts the offsets from the first open transaction to End.
	Undecided int64 `json:"undecided,omitempty"`
	// Waiting is the age of the oldest write that is not committed. From SlowAfter on, Awaited has the
	// brokers that have not synced it.
	Waiting time.Duration `json:"waiting_ns,omitempty"`
	Awaited []int32       `json:"awaited,omitempty"`
}

// Stable returns the last stable offset, at which read_committed consumers stop.
func (p *Partition) Stable() int64 { return p.End - p.Undecided }

// Config is what a Service needs of its broker. The functions must be safe for concurrent use.
type Config struct {
	Node    int32
	Started time.Time
	// Network is nil in a cluster of one. Others returns the ids of the other brokers.
	Network rpc.Network
	Others  func() []int32
	// Partitions returns this broker's replicas of a topic, or all for "". It leaves out the
	// rates, EarlierEnd and Awaited.
	Partitions func(topic string) []Partition
	// Elsewhere returns Report.Elsewhere for a topic, or for all if it is "".
	Elsewhere func(topic string) map[string]ExternalTable
	// Awaited returns Partition.Awaited of a partition that this broker leads.
	Awaited func(ctx context.Context, topic string, number int32) []int32
	// Readings returns those of the groups that this broker coordinates, Throttled the consumers that
	// it has delayed recently, and Jobs the jobs that it remembers.
	Readings  func() []GroupProgress
	Throttled func() []Consumer
	Jobs      func() []Job
	// WatchedLag returns the value of that series, and false if there is none.
	WatchedLag func() (float64, bool)
	// Time returns the timestamp of a record in Unix milliseconds, 0 unless this broker leads its
	// partition and can read it. It can also return OnlyMarkers.
	Time    func(context.Context, Position) int64
	Dirs    func() []logio.LogDir
	Metrics metrics.Collector
	// Requests is the histogram of the durations of Kafka requests, by API.
	Requests prometheus.Collector
}

// Service reports on its broker, and asks the others. It is safe for concurrent use.
type Service struct {
	cfg      Config
	requests *prometheus.Registry // has only Config.Requests
	times    *timestampCache

	mu      sync.Mutex
	history history
	last    *sample // nil before the first; it never changes
}

// New returns a service without history. Run collects it.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, requests: prometheus.NewRegistry(), history: history{}, times: newTimestampCache(cfg.Time)}
	s.requests.MustRegister(cfg.Requests)
	return s
}

// Ask returns the reports of all brokers that answer in time.
func (s *Service) Ask(ctx context.Context, r Request) *Reports {
	ctx, stop := context.WithTimeout(ctx, askTimeout)
	defer stop()
	r.End = time.Now().Unix()
	all := &Reports{request: r}
	if s.cfg.Network == nil {
		all.Brokers = []*Report{s.own(ctx, r)}
		return all
	}
	others := s.cfg.Others()
	request, _ := json.Marshal(r) // numbers and strings cannot fail
	replies := rpc.Report.AskAll(ctx, s.cfg.Network, others, request)
	all.Brokers, all.Missing = []*Report{s.own(ctx, r)}, slices.Clone(others)
	for reply := range replies {
		report := new(Report)
		if reply.Err == nil && json.Unmarshal(reply.Answer, report) == nil {
			all.Brokers = append(all.Brokers, report)
			all.Missing = slices.DeleteFunc(all.Missing, func(node int32) bool { return node == reply.Node })
		}
	}
	return all
}

// Answer answers rpc.Report.
func (s *Service) Answer(ctx context.Context, r Request) (*Report, error) {
	return s.own(ctx, r), nil
}

func (s *Service) own(ctx context.Context, r Request) *Report {
	out := &Report{Node: s.cfg.Node, Started: s.cfg.Started, Files: map[string]int64{}, DeadLetters: map[string]int64{}}
	for _, d := range s.cfg.Dirs() {
		disk := Disk{Path: d.Path, Total: d.TotalBytes, Free: d.UsableBytes, Replicas: len(d.Sizes)}
		if d.Err != nil {
			disk.Failure = d.Err.Error()
		}
		out.Disks = append(out.Disks, disk)
	}
	for _, files := range s.cfg.Metrics.Samples("table_files") {
		out.Files[files.Labels[0]] = int64(files.Value)
	}
	for _, dead := range s.cfg.Metrics.Samples("table_dead_letters_total") {
		if dead.Value > 0 {
			out.DeadLetters[dead.Labels[0]] = int64(dead.Value)
		}
	}
	out.FailingTables = map[string]bool{}
	for _, failing := range s.cfg.Metrics.Samples("table_failing") {
		out.FailingTables[failing.Labels[0]] = true
	}
	if r.Partitions {
		out.Partitions, out.Elsewhere = s.cfg.Partitions(r.Topic), s.cfg.Elsewhere(r.Topic)
		s.findAwaited(ctx, out.Partitions)
	}
	if r.Group != "" {
		out.Readings, out.Throttled = slices.DeleteFunc(s.cfg.Readings(), func(x GroupProgress) bool { return x.Group != r.Group }), s.cfg.Throttled()
	}
	if r.Bucket {
		out.Bucket = s.bucket()
	}
	ctx, stop := context.WithTimeout(ctx, timestampsTimeout)
	defer stop()
	for _, at := range r.Times[:min(len(r.Times), TimesMax)] {
		out.Times = append(out.Times, s.times.of(ctx, at))
	}
	s.mu.Lock()
	last := s.last
	out.Series = s.history.read(r.Series, r.Span, r.End)
	s.mu.Unlock()
	if last != nil {
		out.Latest = last.values
		for i := range out.Partitions {
			p := &out.Partitions[i]
			sampled := last.partitions[partitionKey{p.Topic, p.Number}]
			p.Rate, p.MeanRate, p.EarlierEnd = sampled.rate, sampled.meanRate, sampled.earlierEnd
		}
	}
	return out
}

// findAwaited sets Awaited in the slow partitions, as far as the time allows.
func (s *Service) findAwaited(ctx context.Context, all []Partition) {
	ctx, stop := context.WithTimeout(ctx, awaitedTimeout)
	defer stop()
	for i := range all {
		if p := &all[i]; p.Waiting >= SlowAfter && ctx.Err() == nil {
			p.Awaited = s.cfg.Awaited(ctx, p.Topic, p.Number)
		}
	}
}

// CallsMax limits the calls for reports and problems that the console has in progress to
// each other broker.
const CallsMax = 8
