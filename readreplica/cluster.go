package readreplica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
)

// Topic is one tiered topic of the source.
type Topic struct {
	Name       string
	ID         record.TopicID
	Partitions int32
}

// Config of a followed cluster.
type Config struct {
	Store objstore.Store // may be read-only
	// Layout names tenant and cluster; its incarnation is found.
	Layout manifest.Layout
	// Topics reads the tiered topics out of the metadata blob.
	Topics func(blob []byte) ([]Topic, error)
	Cache  *remote.Cache
	// Changed, if not nil, is called from RunOnce after the topics changed or
	// the partitions were reopened.
	Changed func([]Topic)
	// Switching, if not nil, is called from RunOnce before the first partition of an incarnation is
	// opened. After an error the old one is still followed, and the next sweep tries again.
	Switching func(context.Context, manifest.Layout) error
	// MemoryMax bounds tail bytes in memory, 0 is 256 MiB. Spool has room for more of them. Nil:
	// at the bound nothing is read until the source has archived.
	MemoryMax int64
	Spool     *Spool
	// SweepEvery is the pause between looks for a new incarnation, metadata,
	// and series. 0 is 5 s.
	SweepEvery time.Duration
	// ManifestEvery is how often each partition's manifest is looked at although
	// nothing was announced. 0 is five minutes.
	ManifestEvery time.Duration
	// Requests is how many manifests are looked for side by side. 0 is one, and then no
	// goroutine is started.
	Requests int
	Now      func() time.Time
}

const (
	defaultMemory        = 256 << 20
	defaultSweepEvery    = 5 * time.Second
	defaultManifestEvery = 5 * time.Minute
	// manifestsTime is after how long the next run goes on with manifests that can wait:
	// what they cover is in memory.
	manifestsTime = 250 * time.Millisecond
)

// Cluster follows one foreign cluster.
type Cluster struct {
	cfg    Config
	layout manifest.Layout // Incarnation 0: nothing found yet
	meta   uint64
	series []*series // sorted as listed
	listed bool      // series are those of the incarnation
	swept  time.Time
	turn   int // index of the partition whose manifest is looked at first

	mu     sync.Mutex
	topics []Topic
	parts  map[record.PartitionID]*follow // looked up by key; ids holds the order
	ids    []record.PartitionID
	read   time.Time // up to then all that the source had written to the bucket was read
}

// follow is one partition with what RunOnce needs of it.
type follow struct {
	*Partition
	src    *remote.Partition
	wanted uint64 // highest manifest number announced
	looked time.Time
	tried  time.Time // looked, or it could not be read
}

// Open makes a cluster; it asks the bucket nothing before RunOnce.
func Open(cfg Config) *Cluster {
	if cfg.MemoryMax == 0 {
		cfg.MemoryMax = defaultMemory
	}
	if cfg.SweepEvery == 0 {
		cfg.SweepEvery = defaultSweepEvery
	}
	if cfg.ManifestEvery == 0 {
		cfg.ManifestEvery = defaultManifestEvery
	}
	cfg.Requests = max(cfg.Requests, 1)
	return &Cluster{cfg: cfg, parts: map[record.PartitionID]*follow{}, read: cfg.Now()}
}

// Topics are those of the newest metadata read.
func (c *Cluster) Topics() []Topic {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.topics
}

// Partition returns a partition, or nil if the source does not have it.
func (c *Cluster) Partition(id record.PartitionID) *Partition {
	c.mu.Lock()
	defer c.mu.Unlock()
	if f := c.parts[id]; f != nil {
		return f.Partition
	}
	return nil
}

// Incarnation is the one followed, 0 before the first.
func (c *Cluster) Incarnation() uint32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.layout.Incarnation
}

// Lag is for how long a partition has lacked the oldest of what the source has of it in the
// bucket, as far as that is known; while nothing can be read, the time since something could.
func (c *Cluster) Lag(id record.PartitionID) time.Duration {
	c.mu.Lock()
	since, f := c.read, c.parts[id]
	c.mu.Unlock()
	if f != nil {
		if lacks := f.lacksSince(); !lacks.IsZero() && lacks.Before(since) {
			since = lacks
		}
	}
	return max(c.cfg.Now().Sub(since), 0)
}

// Close ends all partitions. RunOnce must not run.
func (c *Cluster) Close() { c.reset(nil) }

// RunOnce reads what is new. Call it about twice a second.
func (c *Cluster) RunOnce(ctx context.Context) error {
	now := c.cfg.Now()
	var faults []error
	if c.meta == 0 || now.Sub(c.swept) >= c.cfg.SweepEvery {
		err := c.sweep(ctx)
		if err != nil && c.meta == 0 {
			return err
		}
		if err != nil { // the logs that are known go on
			faults = append(faults, err)
		}
		c.swept = now
	}
	// New partitions first: where their manifests end, their tails begin.
	if err := c.readManifests(ctx, now); err != nil {
		faults = append(faults, err)
	}
	for _, s := range c.series {
		if err := c.readTails(ctx, s, now); err != nil {
			faults = append(faults, err)
		}
	}
	if err := c.readManifests(ctx, now); err != nil {
		faults = append(faults, err)
	}
	read := now
	for _, s := range c.series {
		if s.read.Before(read) {
			read = s.read
		}
	}
	c.mu.Lock()
	c.read = read
	c.mu.Unlock()
	return errors.Join(faults...)
}

// sweep looks for a newer incarnation, newer metadata, and other series.
func (c *Cluster) sweep(ctx context.Context) error {
	newest, err := newestComplete(ctx, c.cfg.Store, c.cfg.Layout, c.layout.Incarnation)
	if err != nil {
		return err
	}
	if newest != c.layout.Incarnation {
		if c.cfg.Switching != nil {
			if err := c.cfg.Switching(ctx, c.cfg.Layout.At(newest)); err != nil {
				return err
			}
		}
		c.reset(nil)
		c.mu.Lock()
		c.layout = c.cfg.Layout.At(newest)
		c.mu.Unlock()
		c.meta, c.series, c.listed = 0, nil, false
	}
	if c.layout.Incarnation == 0 {
		return fmt.Errorf("follow cluster %s: no complete incarnation in the bucket: %w", manifest.ClusterName(c.cfg.Layout.ClusterID), objstore.ErrNotFound)
	}
	// A broker of the source that has started again is followed whatever the metadata says.
	return errors.Join(c.readMetadata(ctx), c.listSeries(ctx))
}

// newestComplete is the newest incarnation that has metadata.
func newestComplete(ctx context.Context, store objstore.Store, l manifest.Layout, known uint32) (uint32, error) {
	newest, err := manifest.NewestIncarnation(ctx, store, l)
	if err != nil {
		return 0, err
	}
	for n := newest; n > known; n-- {
		found, err := manifest.Newest(ctx, store, l.At(n).MetadataPrefix(), 0)
		if err != nil {
			return 0, err
		}
		if found > 0 {
			return n, nil
		}
	}
	return known, nil
}

func (c *Cluster) readMetadata(ctx context.Context) error {
	n, err := manifest.Newest(ctx, c.cfg.Store, c.layout.MetadataPrefix(), c.meta)
	if err != nil || n <= c.meta {
		return err
	}
	m, err := manifest.NewestMetadata(ctx, c.cfg.Store, c.layout)
	if err != nil {
		return err
	}
	topics, err := c.cfg.Topics(m.Blob)
	if err != nil {
		return fmt.Errorf("read topics of cluster metadata %d: %w", m.Number, err)
	}
	c.meta = m.Number
	c.reset(topics)
	return nil
}

// reset opens the partitions of topics and closes all others. New ones start
// empty; the tail objects that may have something of them are read again.
func (c *Cluster) reset(topics []Topic) {
	c.mu.Lock()
	old := c.parts
	oldIDs := c.ids
	same := slices.Equal(topics, c.topics)
	c.topics, c.parts, c.ids = topics, map[record.PartitionID]*follow{}, nil
	for _, t := range topics {
		for n := range t.Partitions {
			id := record.PartitionID{Topic: t.ID, Partition: n}
			f := old[id]
			if f == nil {
				src := remote.New(remote.Config{Store: c.cfg.Store, Cache: c.cfg.Cache, Dir: manifest.Dir{Layout: c.layout, Topic: t.Name, ID: id}})
				f = &follow{Partition: newPartition(src, c.cfg.Layout.ClusterID, c.cfg.Now()), src: src}
				c.goBack(id)
			}
			c.parts[id] = f
			c.ids = append(c.ids, id)
		}
	}
	kept := c.parts
	c.mu.Unlock()
	for _, id := range oldIDs {
		if kept[id] == nil {
			old[id].close()
			for _, s := range c.series {
				s.passed[id] = 0
			}
		}
	}
	if c.cfg.Changed != nil && !same {
		c.cfg.Changed(topics)
	}
}

// goBack has the tail objects read again that may have something of a partition.
func (c *Cluster) goBack(id record.PartitionID) {
	for _, s := range c.series {
		if n, ok := s.passed[id]; ok {
			s.Back(n)
			s.ended = time.Time{}
			delete(s.passed, id)
		}
	}
}

func (c *Cluster) follow(id record.PartitionID) *follow {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.parts[id]
}

func (c *Cluster) follows() []*follow {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := make([]*follow, 0, len(c.ids))
	for _, id := range c.ids {
		list = append(list, c.parts[id])
	}
	return list
}

func (c *Cluster) memory() int64 {
	var n int64
	for _, f := range c.follows() {
		n += f.Partition.memory()
	}
	return n
}

// readManifests follows those partitions of which a newer manifest was
// announced, new ones, the heaviest, and each of them now and then. One that cannot be
// read does not keep the others waiting, nor do many the tail objects.
func (c *Cluster) readManifests(ctx context.Context, now time.Time) error {
	var faults []error
	began, parts := c.cfg.Now(), c.follows()
	list, urgent := c.due(parts, now)
	for n := 0; n < len(list); n += c.cfg.Requests {
		if n >= urgent && c.cfg.Now().Sub(began) >= manifestsTime {
			c.turn = list[n]
			break
		}
		group := list[n:min(n+c.cfg.Requests, len(list))]
		away := 0
		for i, err := range refresh(ctx, parts, group) {
			f := parts[group[i]]
			f.tried = now
			if err != nil {
				faults = append(faults, err)
				if errors.Is(err, objstore.ErrUnavailable) {
					away++
				}
				continue
			}
			f.looked = now
			f.covered(f.src.Manifest())
		}
		if away == len(group) {
			break // most likely the bucket's trouble; if not, the next run goes on with others
		}
	}
	return errors.Join(faults...)
}

// due returns the indexes of the partitions whose manifests are to be looked for: first the
// urgent ones, which are new or hold too much memory, then those that can wait, by turns.
func (c *Cluster) due(parts []*follow, now time.Time) (list []int, urgent int) {
	heaviest := c.heaviest(now)
	var others []int
	for n := range parts {
		i := (c.turn + n) % len(parts)
		switch f := parts[i]; {
		case f != heaviest && !f.due(now, c.cfg.ManifestEvery, c.cfg.SweepEvery):
		case f == heaviest || f.looked.IsZero():
			list = append(list, i)
		default:
			others = append(others, i)
		}
	}
	return append(list, others...), len(list)
}

// refresh looks for newer manifests of a group of parts, side by side.
func refresh(ctx context.Context, parts []*follow, group []int) []error {
	errs := make([]error, len(group))
	var others sync.WaitGroup
	for n, i := range group[1:] {
		others.Go(func() { _, errs[n+1] = parts[i].src.Refresh(ctx) })
	}
	_, errs[0] = parts[group[0]].src.Refresh(ctx)
	others.Wait()
	return errs
}

// due reports whether it is time to look for a newer manifest.
func (f *follow) due(now time.Time, every, again time.Duration) bool {
	if f.tried.After(f.looked) { // it could not be read
		return now.Sub(f.tried) >= again
	}
	return f.looked.IsZero() || f.wanted > f.known() || now.Sub(f.looked) >= every
}

// heaviest is the partition that holds most memory when there is no more: no tail is read
// then that would announce the manifest which lets it go. It is nil when there is room,
// or when all that hold any were looked at a moment ago.
func (c *Cluster) heaviest(now time.Time) *follow {
	if c.memory() <= c.cfg.MemoryMax {
		return nil
	}
	var heaviest *follow
	most := int64(0)
	for _, f := range c.follows() {
		if n := f.memory(); n > most && now.Sub(f.tried) >= c.cfg.SweepEvery {
			heaviest, most = f, n
		}
	}
	return heaviest
}
