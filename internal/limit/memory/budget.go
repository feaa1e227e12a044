package memory

import (
	"context"
	"errors"
	"maps"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/limit/fair"
	"tidewater/internal/observe/metrics"
)

// Budget has the pools of one broker. It is safe for concurrent use. A nil Budget has the sizes for
// CoveredMin and records nothing; it is for code that runs outside a broker.
type Budget struct {
	total      int64
	sizes      Sizes
	short      atomic.Bool
	exhausted  atomic.Bool
	overloaded atomic.Bool
	paused     atomic.Bool               // see Governor.pause
	room       atomic.Pointer[roomMeter] // nil without a Governor
	refusals   atomic.Int64              // of Claim
	movingTime atomic.Int64              // nanoseconds in the functions of OnFragmented

	mu      sync.Mutex
	used    map[Pool]func() int64
	elastic map[Pool]*fair.Limit
	caches  map[Pool]func(bytes int64)
	sheds   []func()
	moves   []func()
	// optional has the running calls of Optional.
	optional map[context.Context]context.CancelCauseFunc
}

// Sizes are the sizes of pools, in bytes.
type Sizes map[Pool]int64

// New divides total bytes. Tests can set the sizes of some pools in fixed, which is otherwise nil.
func New(total int64, fixed Sizes) *Budget {
	b := &Budget{total: total, sizes: Sizes{}, used: map[Pool]func() int64{}, elastic: map[Pool]*fair.Limit{}, caches: map[Pool]func(int64){}}
	b.optional = map[context.Context]context.CancelCauseFunc{}
	for pool, r := range rules {
		b.sizes[pool] = r.size(total)
	}
	maps.Copy(b.sizes, fixed)
	return b
}

// Size returns the limit of a pool in bytes. The user of the pool enforces it.
func (b *Budget) Size(pool Pool) int64 {
	if b == nil {
		return rules[pool].size(CoveredMin)
	}
	return b.sizes[pool]
}

// BodyBytesMax returns the limit for the decompressed records of a new batch, which are in no pool.
func (b *Budget) BodyBytesMax() int64 {
	const least, share = 64 << 20, 16
	if b == nil {
		return least
	}
	return max(b.total/share, least)
}

// BatchBytesMax returns the limit for a client's batch as it is stored. Fetches, uploads, searches,
// compaction and tables each hold a few whole batches, about 25 together.
func (b *Budget) BatchBytesMax() int64 { return b.BodyBytesMax() / 4 }

// Short reports that the pools and caches have to shrink. It takes no lock, and is false without a
// Governor.
func (b *Budget) Short() bool { return b != nil && b.short.Load() }

// Exhausted reports that memory is nearly full of things that waiting does not free, such as
// connections, groups and tables. Clients that have many of them must then get no more. It takes no
// lock, and is false without a Governor.
func (b *Budget) Exhausted() bool { return b != nil && b.exhausted.Load() }

// Overloaded reports that the process has nearly reached its figure in the last seconds, in spite
// of all pools. Memory is then also Exhausted. It takes no lock, and is false without a Governor.
func (b *Budget) Overloaded() bool { return b != nil && b.overloaded.Load() }

// OnOverload adds a function that ends the requests of one server's largest client. The Governor
// calls all again if the next collection shows that this was not enough. None may wait for I/O.
func (b *Budget) OnOverload(shed func()) {
	if b != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.sheds = append(b.sheds, shed)
	}
}

func (b *Budget) shed() {
	b.mu.Lock()
	sheds := b.sheds
	b.mu.Unlock()
	for _, shed := range sheds {
		shed()
	}
}

// ErrExhausted means that Optional or CheckRoom has refused or ended work.
var ErrExhausted = errors.New("the broker's memory is exhausted: try again later, or raise its setting memory")

// Optional runs large work that no producer or consumer needs. The work does not start while memory
// is Exhausted, and its context ends when the process is Overloaded.
func (b *Budget) Optional(ctx context.Context, work func(context.Context) error) error {
	if b == nil {
		return work(ctx)
	}
	if b.Exhausted() {
		return ErrExhausted
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	b.mu.Lock()
	b.optional[ctx] = cancel
	b.mu.Unlock()
	defer func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		delete(b.optional, ctx)
	}()
	err := work(ctx)
	if err != nil && errors.Is(context.Cause(ctx), ErrExhausted) {
		return ErrExhausted
	}
	return err
}

func (b *Budget) endOptional() {
	b.mu.Lock()
	running := maps.Clone(b.optional)
	b.mu.Unlock()
	for _, cancel := range running {
		cancel(ErrExhausted)
	}
}

// Track names the function that returns the bytes in a pool, for its metric.
func (b *Budget) Track(pool Pool, used func() int64) {
	if b != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.used[pool] = used
	}
}

// Used returns the use of a pool, or 0 if it is not tracked.
func (b *Budget) Used(pool Pool) int64 {
	if b == nil {
		return 0
	}
	b.mu.Lock()
	used := b.used[pool]
	b.mu.Unlock()
	if used == nil {
		return 0
	}
	return used()
}

// Limit returns the limit of a pool that clients share, and for which they can wait. It sets
// cfg.Max, cfg.Exhausted and cfg.ExhaustedMax. The Governor lowers the limit while memory is short,
// and pauses large clients at the end of the figure. A second call for a pool replaces the first
// limit.
func (b *Budget) Limit(pool Pool, cfg fair.Config) *fair.Limit {
	cfg.Max = b.Size(pool)
	cfg.Exhausted, cfg.ExhaustedMax = func() bool { return b != nil && b.paused.Load() }, pausedBytesMax
	l := fair.New(cfg)
	if b != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.used[pool], b.elastic[pool] = l.Used, l
	}
	return l
}

// Shrinkable names the function that changes the size of a cache. The Governor shrinks caches while
// memory is short, and lets them grow again afterwards. resize runs in the Governor's goroutine, so
// it must not wait for I/O, or for a lock that is held during I/O. A second call for a pool
// replaces the first function.
func (b *Budget) Shrinkable(pool Pool, resize func(bytes int64)) {
	if b != nil {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.caches[pool] = resize
	}
}

// Turns divides a pool into turns, rounded up, for work that takes at most turnBytes and usually
// far less. Each client gets one at a time. While memory is short, the Governor withholds turns,
// but never the last one.
func (b *Budget) Turns(pool Pool, turnBytes int64) *fair.Capped {
	count := func(bytes int64) int64 { return max((bytes+turnBytes-1)/turnBytes, 1) }
	all, withheld := fair.New(fair.Config{Max: count(b.Size(pool))}), new(fair.Share)
	all.Join(withheld, fair.Client{})
	b.Shrinkable(pool, func(bytes int64) { withheld.Add(all.Max() - count(bytes) - withheld.Used()) })
	b.Track(pool, func() int64 { return max(all.Used()-withheld.Used(), 0) * turnBytes })
	return all.PerClient(1)
}

// resizeCaches gives each cache a fraction of its size.
func (b *Budget) resizeCaches(fraction float64) {
	b.mu.Lock()
	caches := maps.Clone(b.caches)
	b.mu.Unlock()
	for pool, resize := range caches {
		resize(int64(fraction * float64(b.sizes[pool])))
	}
}

func (b *Budget) elasticLimits() map[Pool]*fair.Limit {
	b.mu.Lock()
	defer b.mu.Unlock()
	return maps.Clone(b.elastic)
}

// usage returns the bytes in each tracked pool.
func (b *Budget) usage() Sizes {
	b.mu.Lock()
	readers := maps.Clone(b.used)
	b.mu.Unlock()
	all := Sizes{}
	for pool, used := range readers {
		all[pool] = used()
	}
	return all
}

// Metrics returns the figure, and the limit and the use of each pool.
func (b *Budget) Metrics() metrics.Collector {
	return metrics.Collector{
		metrics.Gauge("memory_limit_bytes", "The setting memory, which covers the broker and its child processes.", func() float64 { return float64(b.total) }),
		metrics.Gauge("memory_used_bytes", "Resident memory of the broker and its child processes.", func() float64 { return float64(measure().resident) }),
		metrics.Counter("memory_refusals_total", "Large reads and steps of work that were refused, delayed or reduced for lack of free memory.",
			func() float64 { return float64(b.refusals.Load()) }),
		metrics.Counter("memory_defragment_seconds_total", "Time spent closing gaps in the heap. Groups and transactions can wait meanwhile.",
			func() float64 { return time.Duration(b.movingTime.Load()).Seconds() }),
		metrics.Gauges("memory_pool_limit_bytes", "Size of each pool of memory.", []string{"pool"}, b.sizes.samples),
		metrics.Gauges("memory_pool_used_bytes", "Use of each pool of memory.", []string{"pool"}, func() []metrics.Sample { return b.usage().samples() }),
	}
}

func (s Sizes) samples() (all []metrics.Sample) {
	for pool, bytes := range s {
		all = append(all, metrics.Of(float64(bytes), string(pool)))
	}
	return all
}
