package readreplica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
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

// Config configures a Cluster.
type Config struct {
	Store objstore.Store // may be read-only
	// Layout names the tenant and the cluster. The incarnation is discovered in the bucket.
	Layout manifest.Layout
	// Topics reads the tiered topics out of the metadata blob.
	Topics func(blob []byte) ([]Topic, error)
	Cache  *remote.Cache
	// Switching, if not nil, is called from RunOnce before the first partition of an incarnation is
	// opened. After an error the old one is still followed, and the next sweep tries again.
	Switching func(context.Context, manifest.Layout) error
	// MemoryMax bounds tail bytes in memory, 0 is 256 MiB. Spool stores the excess on disk. If it is
	// nil, reading of tails pauses at the bound until the source has archived them.
	MemoryMax int64
	Spool     *Spool
	// SweepEvery is the interval of checks for a new incarnation, metadata and series. 0 is 5 s.
	SweepEvery time.Duration
	// Requests is how many manifests or tail objects are read concurrently. 0 is one, and then no
	// goroutine is started.
	Requests int
	Now      func() time.Time
}

const (
	defaultMemory     = 256 << 20
	defaultSweepEvery = 5 * time.Second
	// manifestEvery is how often each partition's manifest is polled even if no tail object has
	// announced a new one.
	manifestEvery = 5 * time.Minute
	// manifestsTime limits the time that readManifests spends on manifests that are not urgent. They
	// can wait for the next call, because their records are already available from the tails.
	manifestsTime = 100 * time.Millisecond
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

	shrunkBy atomic.Int64 // bytes; see ResizeMemory

	mu     sync.Mutex
	topics []Topic
	parts  map[record.PartitionID]*followedPartition // looked up by key; ids holds the order
	ids    []record.PartitionID
	read   time.Time // everything that the source wrote before this time was read
}

// followedPartition is a partition with the state that RunOnce keeps for it.
type followedPartition struct {
	*Partition
	src    *remote.Partition
	wanted uint64 // highest manifest number announced
	looked time.Time
	tried  time.Time // the last poll, successful or not
}

// Open returns a Cluster. It sends no request to the bucket before RunOnce.
func Open(cfg Config) *Cluster {
	if cfg.MemoryMax == 0 {
		cfg.MemoryMax = defaultMemory
	}
	if cfg.SweepEvery == 0 {
		cfg.SweepEvery = defaultSweepEvery
	}
	cfg.Requests = max(cfg.Requests, 1)
	return &Cluster{cfg: cfg, parts: map[record.PartitionID]*followedPartition{}, read: cfg.Now()}
}

// Topics returns the topics of the newest metadata that was read.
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

// Incarnation returns the incarnation that is followed, 0 before the first.
func (c *Cluster) Incarnation() uint32 {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.layout.Incarnation
}

// Lag returns the age of the oldest data of a partition that is known to be in the bucket but is
// not served yet. While the bucket cannot be read, it returns the time since the last complete
// read.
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

// Close closes all partitions. It must not be called concurrently with RunOnce.
func (c *Cluster) Close() { c.reset(nil) }

// RunOnce reads new metadata, manifests and tail objects. Call it about twice a second.
func (c *Cluster) RunOnce(ctx context.Context) error {
	now := c.cfg.Now()
	var faults []error
	if c.meta == 0 || now.Sub(c.swept) >= c.cfg.SweepEvery {
		err := c.sweep(ctx)
		if err != nil && c.meta == 0 {
			return err
		}
		if err != nil { // keep following the known partitions
			faults = append(faults, err)
		}
		c.swept = now
	}
	// Read the manifests of new partitions first: their tails begin where their manifests end.
	if err := c.readManifests(ctx, now, 0); err != nil {
		faults = append(faults, err)
	}
	if err := c.readTails(ctx, now); err != nil {
		faults = append(faults, err)
	}
	// The tails may have announced newer manifests, or revealed a gap.
	if err := c.readManifests(ctx, now, manifestsTime); err != nil {
		faults = append(faults, err)
	}
	// Any series may have data of any partition, so the slowest series determines the lag.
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
		// Close all partitions of the old incarnation. With c.meta at 0, readMetadata below opens them
		// again in the new one.
		c.reset(nil)
		c.mu.Lock()
		c.layout = c.cfg.Layout.At(newest)
		c.mu.Unlock()
		c.meta, c.series, c.listed = 0, nil, false
	}
	if c.layout.Incarnation == 0 {
		return fmt.Errorf("follow cluster %s: no complete incarnation in the bucket: %w", manifest.ClusterName(c.cfg.Layout.ClusterID), objstore.ErrNotFound)
	}
	// List the series even if the metadata cannot be read, so that the new series of a restarted source
	// broker is followed.
	return errors.Join(c.readMetadata(ctx), c.listSeries(ctx))
}

// newestComplete returns the newest incarnation above known that has metadata, or else known.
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

// reset opens the partitions of topics and closes all others. New partitions start empty, and the
// tail objects that may have their data are read again.
func (c *Cluster) reset(topics []Topic) {
	c.mu.Lock()
	old := c.parts
	oldIDs := c.ids
	c.topics, c.parts, c.ids = topics, map[record.PartitionID]*followedPartition{}, nil
	for _, t := range topics {
		for n := range t.Partitions {
			id := record.PartitionID{Topic: t.ID, Partition: n}
			f := old[id]
			if f == nil {
				src := remote.New(remote.Config{Store: c.cfg.Store, Cache: c.cfg.Cache, Dir: manifest.Dir{Layout: c.layout, Topic: t.Name, ID: id}})
				f = &followedPartition{Partition: newPartition(src, c.cfg.Layout.ClusterID, c.cfg.Now()), src: src}
				c.goBack(id)
			}
			c.parts[id] = f
			c.ids = append(c.ids, id)
		}
	}
	kept := c.parts
	c.mu.Unlock()
	now := c.cfg.Now()
	for _, s := range c.series {
		s.forgetPassed(now)
	}
	// Close outside c.mu: close calls the waiters of the partition.
	for _, id := range oldIDs {
		if kept[id] == nil {
			old[id].close()
			for _, s := range c.series {
				s.leave(id, now)
			}
		}
	}
}

// goBack rewinds each series to the first object that may have data of a partition.
func (c *Cluster) goBack(id record.PartitionID) {
	for _, s := range c.series {
		s.Select(c.wants) // the objects that were read ahead lack its batches
		if p, ok := s.passed[id]; ok && !p.stale(c.cfg.Now()) {
			s.goBack(p.number)
		}
		delete(s.passed, id)
	}
}

func (c *Cluster) follow(id record.PartitionID) *followedPartition {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.parts[id]
}

func (c *Cluster) follows() []*followedPartition {
	c.mu.Lock()
	defer c.mu.Unlock()
	list := make([]*followedPartition, 0, len(c.ids))
	for _, id := range c.ids {
		list = append(list, c.parts[id])
	}
	return list
}

// MemoryBytes returns what counts against Config.MemoryMax.
func (c *Cluster) MemoryBytes() int64 {
	var n int64
	for _, f := range c.follows() {
		n += f.Partition.memory()
	}
	return n
}

// readManifests polls the manifests that are due: those that a tail has announced, those of new
// partitions and of the heaviest one, and periodically all others. A manifest that cannot be read
// does not block the others. After patience has passed, only urgent polls begin, so that many
// manifests do not delay the tails.
func (c *Cluster) readManifests(ctx context.Context, now time.Time, patience time.Duration) error {
	began, parts := c.cfg.Now(), c.follows()
	list, urgent := c.due(parts, now)
	errs, polled := make([]error, len(list)), make([]bool, len(list))
	var away atomic.Int64 // polls in a row that did not reach the bucket
	c.each(len(list), func(n int) {
		// After that many failures the bucket is probably down. If not, the next run polls the others.
		if away.Load() >= int64(c.cfg.Requests) || n >= urgent && max(c.cfg.Now().Sub(began), 0) >= patience {
			return
		}
		polled[n] = true
		if _, errs[n] = parts[list[n]].src.Refresh(ctx); errors.Is(errs[n], objstore.ErrUnavailable) {
			away.Add(1)
		} else {
			away.Store(0)
		}
	})
	// The next call starts with the first partition that had to wait, so that none starves.
	if n := slices.Index(polled[urgent:], false); n >= 0 {
		c.turn = list[urgent+n]
	}
	for n, i := range list {
		if f := parts[i]; polled[n] {
			if f.tried = now; errs[n] == nil {
				f.looked = now
				f.covered(f.src.Manifest())
			}
		}
	}
	return errors.Join(errs...)
}

// due returns the indexes of the partitions whose manifests must be polled, and how many of them
// are urgent. The urgent ones come first: they have no confirmed manifest or hold too much memory.
// Next are those whose readers wait for an announced manifest. Within each kind the order is
// round-robin.
func (c *Cluster) due(parts []*followedPartition, now time.Time) (list []int, urgent int) {
	heaviest := c.heaviest(now)
	var awaited, others []int
	for n := range parts {
		i := (c.turn + n) % len(parts)
		switch f := parts[i]; {
		case f != heaviest && !f.due(now, manifestEvery, c.cfg.SweepEvery):
		case f == heaviest || f.looked.IsZero():
			list = append(list, i)
		case f.wanted > f.known() && !f.lacksSince().IsZero():
			awaited = append(awaited, i)
		default:
			others = append(others, i)
		}
	}
	return slices.Concat(list, awaited, others), len(list)
}

// each calls do for the numbers from 0 to n, exclusive, up to Config.Requests at a time.
func (c *Cluster) each(n int, do func(i int)) {
	var taken atomic.Int64
	work := func() {
		for i := int(taken.Add(1)); i <= n; i = int(taken.Add(1)) {
			do(i - 1)
		}
	}
	var others sync.WaitGroup
	for range min(n, c.cfg.Requests) - 1 {
		others.Go(work)
	}
	work()
	others.Wait()
}

// due reports whether it is time to look for a newer manifest.
func (f *followedPartition) due(now time.Time, every, again time.Duration) bool {
	if f.tried.After(f.looked) { // it could not be read
		return now.Sub(f.tried) >= again
	}
	return f.looked.IsZero() || f.wanted > f.known() || now.Sub(f.looked) >= every
}

// heaviest returns the partition that holds the most memory, if the limit is exceeded. No tails are
// read in that state, so no tail can announce the manifest that would free the memory. It skips
// partitions that were polled within SweepEvery, and returns nil if none is left or the limit
// holds.
func (c *Cluster) heaviest(now time.Time) *followedPartition {
	if c.MemoryBytes() <= c.cfg.MemoryMax {
		return nil
	}
	var heaviest *followedPartition
	most := int64(0)
	for _, f := range c.follows() {
		if n := f.memory(); n > most && now.Sub(f.tried) >= c.cfg.SweepEvery {
			heaviest, most = f, n
		}
	}
	return heaviest
}
