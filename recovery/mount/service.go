package mount

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/log/partition"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/limit/parallel"
	"tidewater/internal/loop"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/tiering/manifest"
)

// PartitionsAtOnce is the limit for Config.AtOnce in a broker. A partition needs about ten requests
// in a row, and the uploads need connections, too.
const PartitionsAtOnce = 32

// Config is what this package needs of its broker.
type Config struct {
	Node       int32
	Store      objstore.Store
	Layout     manifest.Layout
	Controller Controller
	// Replica returns this broker's replica of a partition, nil if it has none.
	Replica func(record.PartitionID) *partition.Partition
	// Network reaches the other brokers; nil in a cluster of one.
	Network rpc.Network
	// Groups and Schemas move with a topic. Without them, only its records do.
	Groups  *Groups
	Schemas *Schemas
	// GuardRelease runs the release of a closed topic after its table has all records. It may be nil.
	GuardRelease func(ctx context.Context, topic *cluster.Topic, release func() error) error
	// Dir is a directory for the files of restores. Run deletes it.
	Dir string
	// AtOnce works on several partitions at a time. If it is nil, a job starts no goroutine.
	AtOnce parallel.Func
	// Now and Sleep are the clock of the jobs; nil means the real one. Sleep fails when its context
	// ends.
	Now   func() time.Time
	Sleep func(context.Context, time.Duration) error
	Log   *slog.Logger
	Fault Fault
}

// Controller is the cluster's controller: *cluster.Controller, or a simulated connection to it.
type Controller interface {
	View() *cluster.View
	Fresh(context.Context) (*cluster.View, error)
	WaitView(context.Context, func(*cluster.View) bool) (*cluster.View, error)
	Settings(*cluster.Topic) topicconfig.Settings
	NewTopicID() (record.TopicID, error)
	MountTopic(ctx context.Context, s cluster.TopicSpec, validateOnly bool) error
	SetTopicClosed(ctx context.Context, id record.TopicID, closed bool) error
	ReleaseTopic(ctx context.Context, seen *cluster.View, id record.TopicID) error
	ForgetMount(context.Context, record.TopicID) error
}

// Fault plants bugs, so that the simulation can show that it catches them. The zero value plants
// none.
type Fault struct {
	// ReleaseUnstored releases a topic without waiting until its manifests have all records.
	ReleaseUnstored bool
	// AnswerUnclosed lets a broker confirm a close that its view lacks.
	AnswerUnclosed bool
	// OfferUnsaved offers a topic before the metadata in the bucket show its release.
	OfferUnsaved bool
	// IgnoreClaim mounts an offer that another cluster has claimed.
	IgnoreClaim bool
}

// Action is what a job does.
type Action string

// The actions.
const (
	Unmount Action = "unmount"
	Cancel  Action = "cancel" // an unmount that has not released its topic yet
	Mount   Action = "mount"
	List    Action = "list" // the topics that can be mounted
	Restore Action = "restore"
)

// Request starts a job.
type Request struct {
	Action Action `json:"action"`
	// Topic is a name. For Mount it may also be the id that the topic had.
	Topic string `json:"topic,omitempty"`
	// Wait is how long Unmount waits for the topic's records to reach the bucket.
	Wait time.Duration `json:"wait_ns,omitempty"`
	// As, Replicas and Configs are for the new topic of Mount and Restore. What is not set is as in
	// the old topic.
	As       string            `json:"as,omitempty"`
	Replicas int16             `json:"replicas,omitempty"`
	Configs  map[string]string `json:"configs,omitempty"`
	// IgnoreSchemaConflicts lets Mount continue although ids of the topic's schemas stand for other
	// schemas in this cluster, or cannot be compared.
	IgnoreSchemaConflicts bool `json:"ignore_schema_conflicts,omitempty"`
	// At is the time that Restore goes back to, zero for the newest state. DryRun only plans it.
	At     time.Time `json:"at,omitzero"`
	DryRun bool      `json:"dry_run,omitempty"`
}

// Job is the state of a request.
type Job struct {
	ID string `json:"id"`
	// Step says what the job is doing.
	Step  string `json:"step"`
	Done  bool   `json:"done"`
	Error string `json:"error,omitempty"`
	Result
}

// Result is what a job has done.
type Result struct {
	Topic string `json:"topic,omitempty"`
	Logs  []Log  `json:"logs,omitempty"`
	// At is the time of the restore point.
	At     time.Time    `json:"at,omitzero"`
	Offers []TopicOffer `json:"offers,omitempty"`
	// Notes say which offsets and schemas have moved with the topic, and which have not.
	Notes []string `json:"notes,omitempty"`
}

// Log is one partition of a new topic.
type Log struct {
	Start record.Offset `json:"start"`
	End   record.Offset `json:"end"`
	// Later is how many offsets the old topic has after the time of a restore. Missing are those that
	// it had then, and that the bucket no longer has.
	Later   int64           `json:"later,omitempty"`
	Missing []manifest.Span `json:"missing,omitempty"`
	// Torn says that a committed transaction may lack records here.
	Torn bool `json:"torn,omitempty"`
	// Aborted counts the committed transactions that the restore has aborted here.
	Aborted int `json:"aborted,omitempty"`
}

const (
	// jobsMax bounds the jobs that run on a broker. A restore holds one segment in memory, and the
	// records of its topic that are in tail objects only.
	jobsMax = 2
	// jobsKept is how many jobs a broker remembers.
	jobsKept = 64
)

// Service runs the jobs of one broker.
type Service struct {
	cfg   Config
	begun chan *job // has room for all that may run

	mu   sync.Mutex
	jobs []*job // the oldest first
}

// job is a request that is being carried out. Service.mu guards state.
type job struct {
	*Service
	Request
	id    string
	began time.Time
	state Job
	notes []string // for Result.Notes
}

// New returns a Service that does not run yet.
func New(cfg Config) *Service {
	if cfg.Now == nil {
		cfg.Now = time.Now
	}
	if cfg.Sleep == nil {
		cfg.Sleep = loop.Sleep
	}
	return &Service{cfg: cfg, begun: make(chan *job, jobsMax)}
}

// Do carries out a request on the caller's goroutine, without Run and without the limit of Begin.
// id must be unique to the call. The simulation runs jobs this way.
func (s *Service) Do(ctx context.Context, id string, r Request) (Result, error) {
	return (&job{Service: s, Request: r, id: id}).do(ctx)
}

// Begin starts a job. If the same request is running, it returns that job.
func (s *Service) Begin(r Request) (Job, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	running := 0
	for _, j := range s.jobs {
		if j.state.Done {
			continue
		}
		if running++; reflect.DeepEqual(j.Request, r) {
			return j.state, nil
		}
	}
	if running >= jobsMax {
		return Job{}, fmt.Errorf("%w: this broker already runs %d mounts, unmounts or restores; wait for one, or ask another broker",
			cluster.ErrNotReady, running)
	}
	if len(s.jobs) >= jobsKept {
		oldest := slices.IndexFunc(s.jobs, func(j *job) bool { return j.state.Done })
		s.jobs = slices.Delete(s.jobs, oldest, oldest+1)
	}
	id := fmt.Sprintf("%016x", rand.Uint64())
	j := &job{Service: s, Request: r, id: id, began: s.cfg.Now(), state: Job{ID: id, Step: "starting"}}
	s.jobs = append(s.jobs, j)
	s.begun <- j
	return j.state, nil
}

// Job returns the state of a job.
func (s *Service) Job(id string) (Job, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, j := range s.jobs {
		if j.id == id {
			return j.state, nil
		}
	}
	return Job{}, fmt.Errorf("%w: this broker has no job %s; it may have restarted: run the command again", cluster.ErrInvalidRequest, id)
}

// JobWithRequest is a job with its request.
type JobWithRequest struct {
	Request Request
	Began   time.Time
	State   Job
}

// Jobs returns the last 64 jobs since the broker started, the oldest first.
func (s *Service) Jobs() (all []JobWithRequest) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, j := range s.jobs {
		all = append(all, JobWithRequest{j.Request, j.began, j.state})
	}
	return all
}

// Run carries out jobs until ctx ends.
func (s *Service) Run(ctx context.Context) error {
	if err := os.RemoveAll(s.cfg.Dir); err != nil {
		s.cfg.Log.Warn("failed to delete the files of an interrupted topic restore", "error", err)
	}
	var running sync.WaitGroup
	defer running.Wait()
	for {
		select {
		case <-ctx.Done():
			return nil
		case j := <-s.begun:
			running.Go(func() { j.run(ctx) })
		}
	}
}

func (j *job) run(ctx context.Context) {
	result, err := j.do(ctx)
	if j.Action != List {
		j.cfg.Log.Info("topic job ended", "action", j.Action, "topic", j.Topic, "as", j.As, "dry_run", j.DryRun, "error", err)
	}
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.state.Done, j.state.Result = true, result; err != nil {
		j.state.Error = fmt.Sprintf("%s topic %s: %v", j.Action, j.Topic, err)
	}
}

func (j *job) do(ctx context.Context) (r Result, err error) {
	defer func() { r.Notes = j.notes }()
	if err := manifest.CheckRoot(ctx, j.cfg.Store, j.cfg.Layout); err != nil && j.Action != Cancel {
		return r, err
	}
	switch j.Action {
	case Unmount:
		return j.unmount(ctx)
	case Cancel:
		return r, j.cancel(ctx)
	case Mount:
		return j.mount(ctx)
	case List:
		r.Offers, err = j.list(ctx)
		return r, err
	case Restore:
		return j.restore(ctx)
	}
	return r, fmt.Errorf("unknown action: want one of %v", []Action{Unmount, Cancel, Mount, List, Restore})
}

// step tells the operator what the job is doing.
func (j *job) step(format string, args ...any) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.state.Step = fmt.Sprintf(format, args...)
}

// note adds a line to the job's result.
func (j *job) note(format string, args ...any) {
	j.notes = append(j.notes, fmt.Sprintf(format, args...))
}

// tieredConfigs returns a topic's own properties, with the tiering that it may have by default.
func tieredConfigs(own map[string]string) map[string]string {
	configs := map[string]string{}
	maps.Copy(configs, own)
	configs["remote.storage.enable"] = "true"
	return configs
}
