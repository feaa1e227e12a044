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
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"tidewater/broker/rpc"
	"tidewater/internal/logio"
	"tidewater/internal/metrics"
)

const (
	// askTimeout limits the wait for other brokers, and timesTimeout the reads for Request.Times.
	askTimeout   = 3 * time.Second
	timesTimeout = time.Second
	// TimesMax limits Request.Times. Each may be a read from the bucket.
	TimesMax = 64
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
	// Times are in the order of the request, in Unix milliseconds; 0 where the broker does not know.
	Times []int64 `json:"times,omitempty"`
}

// Disk is a data directory. Total and Free are -1 if they are unknown.
type Disk struct {
	Path     string `json:"path"`
	Total    int64  `json:"total"`
	Free     int64  `json:"free"`
	Replicas int    `json:"replicas"`
	Failure  string `json:"failure,omitempty"`
}

// Partition is a replica. Only its leader reports more than the bytes on disk and in memory.
//
//	Start ──── bucket ──── LocalStart ──── disk ──── MemoryStart ──── memory ──── End
type Partition struct {
	Topic       string `json:"topic"`
	Number      int32  `json:"number"`
	DiskBytes   int64  `json:"disk_bytes,omitempty"`
	MemoryBytes int64  `json:"memory_bytes,omitempty"`

	Leads       bool  `json:"leads,omitempty"`
	Start       int64 `json:"start,omitempty"`
	LocalStart  int64 `json:"local_start,omitempty"`
	MemoryStart int64 `json:"memory_start,omitempty"`
	End         int64 `json:"end,omitempty"` // the high watermark
	// BucketEnd and TableEnd are the exclusive ends of the copies. The bucket's includes tail objects.
	BucketEnd int64 `json:"bucket_end,omitempty"`
	TableEnd  int64 `json:"table_end,omitempty"`
	HasTable  bool  `json:"has_table,omitempty"`
	// BucketBytes are in segments in the bucket. Bytes counts each record once, wherever it is.
	BucketBytes int64 `json:"bucket_bytes,omitempty"`
	Bytes       int64 `json:"bytes,omitempty"`
	// Rate is how many records were written per second, between the last two samples.
	Rate float64 `json:"rate,omitempty"`
}

// Config is what a Service needs of its broker. The functions must be safe for concurrent use.
type Config struct {
	Node    int32
	Started time.Time
	// Network is nil in a cluster of one. Others returns the ids of the other brokers.
	Network rpc.Network
	Others  func() []int32
	// Partitions returns this broker's replicas of a topic, or all for "". It leaves Rate out.
	Partitions func(topic string) []Partition
	// Time returns the timestamp of a record in Unix milliseconds, 0 unless this broker leads its
	// partition and can read it.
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

	mu      sync.Mutex
	history history
	last    *sample // nil before the first; it never changes
}

// New returns a service without history. Run collects it.
func New(cfg Config) *Service {
	s := &Service{cfg: cfg, requests: prometheus.NewRegistry(), history: history{}}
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
func (s *Service) Answer(ctx context.Context, _ int32, request []byte) ([]byte, error) {
	var r Request
	if err := json.Unmarshal(request, &r); err != nil {
		return nil, fmt.Errorf("%w: %w", rpc.ErrMessage, err)
	}
	return json.Marshal(s.own(ctx, r))
}

func (s *Service) own(ctx context.Context, r Request) *Report {
	out := &Report{Node: s.cfg.Node, Started: s.cfg.Started, Files: map[string]int64{}}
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
	if r.Partitions {
		out.Partitions = s.cfg.Partitions(r.Topic)
	}
	ctx, stop := context.WithTimeout(ctx, timesTimeout)
	defer stop()
	for _, at := range r.Times[:min(len(r.Times), TimesMax)] {
		out.Times = append(out.Times, s.cfg.Time(ctx, at))
	}
	s.mu.Lock()
	last := s.last
	out.Series = s.history.read(r.Series, r.Span, r.End)
	s.mu.Unlock()
	if last != nil {
		out.Latest = last.values
		for i := range out.Partitions {
			p := &out.Partitions[i]
			p.Rate = last.partitions[partitionKey{p.Topic, p.Number}].rate
		}
	}
	return out
}
