package fetcher

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/link/source"
)

// Config is what a Fetcher needs of its broker. The functions must be safe for concurrent use.
type Config struct {
	Node       int32
	Controller *cluster.Controller
	Replicas   *replicas.Set
	Memory     *memory.Budget
	Source     func(*cluster.Link) source.Config
	// Delay and GuardTrim are ProduceDelay and GuardTrim of kafka.Config. So disks and tables slow a
	// link like a producer, and a table gets records before they are deleted.
	Delay     func(user, topic string, id record.PartitionID, records, bytes int) time.Duration
	GuardTrim func(ctx context.Context, id record.PartitionID, before record.Offset, trim func() error) error
	Log       *slog.Logger
}

// Fetcher copies the records of all links on one broker.
type Fetcher struct {
	cfg     Config
	memory  *fair.Capped
	decoded *fair.Capped // apart from memory, because it is held for long

	mu    sync.Mutex
	links map[string]*linkFetcher
}

// New returns a Fetcher that copies while Run runs.
func New(cfg Config) *Fetcher {
	pool := cfg.Memory.Limit(memory.LinkFetches, fair.Config{})
	decoded := cfg.Memory.Limit(memory.LinkMetadata, fair.Config{})
	// A silent source keeps its reservations, so no link gets the whole pool.
	return &Fetcher{cfg: cfg, memory: pool.PerClient(pool.Max() / 2), decoded: decoded.PerClient(decoded.Max()), links: map[string]*linkFetcher{}}
}

// Admit returns source.Config.Admit for all clients of a link. A source can exceed the size of a
// Fetch, and one large response must pass. Many at once could exhaust the memory.
func (f *Fetcher) Admit(link string) source.Admit {
	linkMax := f.cfg.Memory.Size(memory.LinkFetches) + source.ResponseBytesMax
	return admit(f.memory, link, linkMax, linkMax+source.ResponseBytesMax)
}

// AdmitDecoded returns source.Config.AdmitDecoded for all clients of a link.
func (f *Fetcher) AdmitDecoded(link string) source.Admit {
	size := f.cfg.Memory.Size(memory.LinkMetadata)
	return admit(f.decoded, link, size*3/4, size)
}

// admit limits one link, and all links of the broker. What lies between is left for the others.
func admit(pool *fair.Capped, link string, linkMax, brokerMax int64) source.Admit {
	client := fair.Client{User: link}
	return func(bytes int) (func(), error) {
		held := pool.Open(client)
		if held.Resize(bytes); pool.UsedBy(client) > linkMax || pool.Used() > brokerMax {
			held.Release()
			return nil, errors.New("the source's responses exceed the memory for links: raise the setting memory")
		}
		return held.Release, nil
	}
}

// Memory returns the pool for the records that links read.
func (f *Fetcher) Memory() *fair.Capped { return f.memory }

// Run copies for the links that are not paused, until ctx ends.
func (f *Fetcher) Run(ctx context.Context) error {
	var running sync.WaitGroup
	defer running.Wait()
	changed := make(chan struct{}, 1)
	defer f.cfg.Controller.Subscribe(func(_, _ *cluster.View) { loop.Wake(changed) })()
	for {
		v := f.cfg.Controller.View()
		f.keep(ctx, &running, slices.DeleteFunc(v.Links(), func(l *cluster.Link) bool { return l.Paused || v.Restoring() }))
		select {
		case <-ctx.Done():
			return nil
		case <-changed:
		}
	}
}

// keep stops and starts linkFetchers until they are those of links.
func (f *Fetcher) keep(ctx context.Context, running *sync.WaitGroup, links []*cluster.Link) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for name, l := range f.links {
		if !slices.Contains(links, l.link) {
			l.cancel()
			delete(f.links, name)
		}
	}
	for _, link := range links {
		if f.links[link.Name] == nil {
			ctx, cancel := context.WithCancel(ctx)
			l := &linkFetcher{cfg: &f.cfg, link: link, memory: f.memory, cancel: cancel,
				turns: make(chan struct{}, logsAtOnce), loops: map[int32]*brokerLoop{}}
			f.links[link.Name] = l
			running.Go(func() { l.run(ctx) })
		}
	}
}

func (f *Fetcher) partitions(link string) []ledPartition {
	f.mu.Lock()
	defer f.mu.Unlock()
	if l := f.links[link]; l != nil {
		return l.partitions()
	}
	return nil
}

// failurePatience is how long a partition may fail unreported. An election ends sooner.
const failurePatience = 5 * time.Second

// Failure says why this broker does not copy some partitions of a link, or is empty. It can quote
// the source.
func (f *Fetcher) Failure(link string) string {
	var all []string
	for _, p := range f.partitions(link) {
		if p.failure != nil && time.Since(p.failingSince) > failurePatience {
			all = append(all, fmt.Sprintf("%s: %.500v", p.replica.Name(), p.failure))
		}
	}
	if len(all) == 0 {
		return ""
	}
	return fmt.Sprintf("%s (1 of %d on broker %d)", slices.Min(all), len(all), f.cfg.Node)
}

// GuardTrim is Config.GuardTrim for the DeleteRecords of clients. In a mirror topic, it allows only
// the records that the source is known to have deleted.
func (f *Fetcher) GuardTrim(ctx context.Context, id record.PartitionID, before record.Offset, trim func() error) error {
	m := f.cfg.Controller.View().Mirror(id.Topic)
	gone := func(p ledPartition) bool {
		return p.feed != nil && p.feed.id == id && before <= p.feed.snapshot().source.LogStart
	}
	if m != nil && m.State != cluster.MirrorCutOver && !slices.ContainsFunc(f.partitions(m.Link), gone) {
		return fmt.Errorf("%w: %s is a mirror topic of link %s: delete the records at the source first", logio.ErrReadOnly, m.Name, m.Link)
	}
	return f.cfg.GuardTrim(ctx, id, before, trim)
}
