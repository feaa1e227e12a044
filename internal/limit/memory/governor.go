package memory

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"tidewater/internal/confine"
	"tidewater/internal/loop"
	"tidewater/internal/observe/problem"
)

const (
	// One part in slackShare of the figure stays unused. It takes up what children and large
	// allocations add between two measurements.
	slackShare = 6
	// One part in garbageShare of the runtime's limit is for garbage. With less, the collector would
	// run all the time.
	garbageShare = 3
	// runtimeBytesMin is the lowest limit of the runtime.
	runtimeBytesMin = 320 * mib
	// Each pool keeps one part in floorShare of its size, however short memory is.
	floorShare = 8
	// cacheGrowth is the fraction of its size that a shrunk cache gets back each collectEvery.
	cacheGrowth = 1. / 32
	// Memory is exhausted from exhaustedPercent of the figure on, until it is below relievedPercent.
	exhaustedPercent, relievedPercent = 85, 80
	// At most one part in passingShare of the figure does not count for that, because requests have it.
	passingShare = 8
	// Live data, code and children of overloadPercent of the figure leave no room for garbage.
	overloadPercent = 88
	// An overload limits clients for overloadLasts, and stays in the status for overloadReported.
	overloadLasts, overloadReported = 10 * time.Second, 10 * time.Minute
	// Children are killed in the last part in reserveShare of the figure, if they have more than
	// killedBytesMin together. That spares one ordinary transform next to a table worker.
	reserveShare, killedBytesMin = 16, 64 * mib
	// During a pause, each client gets up to pausedBytesMax of each pool: two batches of the usual
	// limit. After a collection, one part in resumeShare of the figure may be filled before the next.
	pausedBytesMax, resumeShare = 2 * mib, 32
	// shedEvery gives the requests of closed connections time to end.
	shedEvery = 3 * time.Second

	// The pause between two measurements is busyPause from half of the figure on. It is shorter, down
	// to urgentPause, if children that grow by growthBytesPerMs could reach the reserve meanwhile.
	calmPause, busyPause, urgentPause = 500 * time.Millisecond, 20 * time.Millisecond, 5 * time.Millisecond
	growthBytesPerMs                  = 3 * mib
	// collectEvery is the shortest time between two forced collections.
	collectEvery = time.Second
	// recheckEvery is the longest time between two collections while memory is exhausted.
	recheckEvery = 10 * time.Second
	// problemAfter is how long memory has to be short until the status reports it.
	problemAfter = time.Minute
)

// sample is one measurement of the process, in bytes.
type sample struct {
	resident int64  // of the broker and its children
	outside  int64  // the part of resident that the runtime does not manage: code and children
	code     int64  // the part of outside that is no child
	mapped   int64  // what the runtime has from the system
	live     int64  // the part of mapped that was no garbage at the last collection
	cycle    uint64 // counts the collections
}

func measure() sample {
	read := []metrics.Sample{
		{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}, {Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"}, {Name: "/gc/heap/live:bytes"}, {Name: "/gc/cycles/total:gc-cycles"},
	}
	metrics.Read(read)
	value := func(i int) int64 { return int64(read[i].Value.Uint64()) }
	mapped, free, garbage := value(0)-value(1), value(2), value(3)-value(4)
	private, shared := confine.ResidentBytes(os.Getpid())
	outside := shared + confine.ChildrenBytes()
	return sample{resident: cmp.Or(private, mapped) + outside, outside: outside, code: shared,
		mapped: mapped, live: mapped - free - garbage, cycle: uint64(value(5))}
}

// Governor keeps a process and its children within a Budget. It sets the memory limit of Go's
// runtime, so only a broker that has the process to itself runs one.
type Governor struct {
	budget     *Budget
	shortSince atomic.Pointer[time.Time] // nil while memory is free
	shedAt     atomic.Pointer[time.Time] // nil before the first overload
	killedAt   atomic.Pointer[time.Time] // nil before the first kill of a child

	// Only Run uses these: the last collection that it has seen, and the memory of the pools then.
	cycle       uint64
	cycleAt     time.Time
	heldAtCycle int64
	// The caches have had this fraction of their sizes since resizedAt.
	cacheFraction float64
	resizedAt     time.Time
	// collected is the lowest resident memory since the last forced collection.
	collected int64
	forcedAt  time.Time // when step has asked for that collection

	gapsLeft int64 // the fewest bytes of gaps since the last pass; only defragment uses it
}

// NewGovernor returns a Governor that does nothing until Run.
func NewGovernor(b *Budget) *Governor { return &Governor{budget: b, cacheFraction: 1} }

// Run measures and adjusts until ctx ends.
func (g *Governor) Run(ctx context.Context) error {
	g.budget.Measure(func() int64 { return measure().resident }, debug.FreeOSMemory)
	var moving sync.WaitGroup
	defer moving.Wait()
	moving.Go(func() { g.defragment(ctx) })
	var applied int64
	for {
		s := measure()
		g.killChild(time.Now(), s, confine.KillLargest)
		limit, collect := g.step(time.Now(), s)
		// A new limit stops all goroutines for a moment, so small changes are left out.
		if max(limit-applied, applied-limit) > limit/32 {
			debug.SetMemoryLimit(limit)
			applied = limit
		}
		if collect {
			s = g.collect(s)
		}
		if err := loop.Sleep(ctx, g.pauseAfter(s)); err != nil {
			return err
		}
	}
}

// pauseAfter returns the time until the next measurement.
func (g *Governor) pauseAfter(s sample) time.Duration {
	longest := calmPause
	if s.resident > max(g.budget.total, CoveredMin)/2 {
		longest = busyPause
	}
	return min(max(time.Duration(g.bytesUntilReserve(s)/growthBytesPerMs)*time.Millisecond, urgentPause), longest)
}

// bytesUntilReserve is negative if the broker and its children are in the last part of the figure.
func (g *Governor) bytesUntilReserve(s sample) int64 {
	total := max(g.budget.total, CoveredMin)
	return total - total/reserveShare - s.resident
}

// collect returns garbage to the system. That can take seconds, in which children go on growing.
// It takes the last sample, and returns a new one.
func (g *Governor) collect(s sample) sample {
	collecting, done := context.WithCancel(context.Background())
	go func() {
		defer done()
		debug.FreeOSMemory()
	}()
	for loop.Sleep(collecting, g.pauseAfter(s)) == nil {
		s = measure()
		g.killChild(time.Now(), s, confine.KillLargest)
		g.pause(s)
	}
	s = measure()
	g.collected = s.resident
	return s
}

// pause stops the large reservations of all pools in the last part of the figure, and reports
// whether it has. Each pool lets one large item pass. One after the other, such items leave garbage
// faster than the collector frees it.
//
// The pause ends with a collection, even if that frees nothing. Otherwise lasting data would keep a
// consumer from ever getting a large batch.
func (g *Governor) pause(s sample) bool {
	g.collected = min(g.collected, s.resident)
	paused := g.bytesUntilReserve(s) < 0 && s.resident > g.collected+max(g.budget.total, CoveredMin)/resumeShare
	g.budget.paused.Store(paused)
	return paused
}

// step sets the soft limits of the pools. It returns the limit for the runtime, and whether to
// collect garbage now.
func (g *Governor) step(now time.Time, s sample) (limit int64, collect bool) {
	total, pools := g.budget.total, g.budget.elasticLimits()
	limit = max(total-total/slackShare-s.outside, runtimeBytesMin)

	// Only a collection measures the live data. What the pools have granted since then counts as live.
	var held int64
	for pool, l := range pools {
		held += l.Used() * max(rules[pool].cost, 1)
	}
	if s.cycle != g.cycle {
		g.cycle, g.cycleAt, g.heldAtCycle = s.cycle, now, held
	}
	free := limit - limit/garbageShare - s.live - max(held-g.heldAtCycle, 0)

	// Each pool may take half of what is free until the next step. If free is negative, it must shrink.
	// SetSoftMax also serves the clients that have waited for the end of a pause.
	paused := g.pause(s)
	for pool, l := range pools {
		l.SetSoftMax(max(l.Used()+free/2/max(rules[pool].cost, 1), l.Max()/floorShare))
	}
	shed := g.mustShed(s)
	if shed {
		g.shedAt.Store(&now)
	}
	overloaded := g.hasShed(now, overloadLasts)
	exhausted := overloaded || g.isExhausted(s)
	g.budget.overloaded.Store(overloaded)
	g.budget.exhausted.Store(exhausted)
	g.budget.short.Store(free < 0 || exhausted)
	if overloaded {
		g.budget.endOptional()
	}
	// The limits apply first, so that the client cannot replace its closed connections.
	if shed {
		g.budget.shed()
	}
	// Caches that grew into freed memory would keep it exhausted.
	g.fitCaches(now, free < 0 || exhausted)
	if free < 0 {
		g.shortSince.CompareAndSwap(nil, &now)
	} else {
		g.shortSince.Store(nil)
	}

	// A limit below the live data frees nothing, and the collector would take half of all processors.
	limit = max(limit, s.live+s.live/8)
	// The runtime collects only when it allocates. Without a collection, clients would wait for memory
	// that is free again, and a child that has grown would not get the pages of the garbage.
	stale := free < 0 || s.mapped > limit+limit/16 || exhausted && now.Sub(g.cycleAt) >= recheckEvery
	// Only a forced collection ends a pause, however often the runtime collects by itself.
	if collect = stale && now.Sub(g.cycleAt) >= collectEvery || paused && now.Sub(g.forcedAt) >= collectEvery; collect {
		g.forcedAt = now
	}
	return limit, collect
}

// mustShed reports that the process is about to exceed its figure. That happens if requests take
// memory that no pool counts.
func (g *Governor) mustShed(s sample) bool {
	total := max(g.budget.total, CoveredMin)
	// Closed connections free nothing in the children.
	if s.live < total/2 || 100*(s.live+s.outside) < overloadPercent*total {
		return false
	}
	return !g.hasShed(g.cycleAt, shedEvery)
}

// killChild kills the largest child shortly before the figure is exceeded. The broker keeps room
// only for the workers of tables, so the other children may not fit. It does not wait for a
// collection, even if that would be enough: a child grows faster than the collector frees memory.
func (g *Governor) killChild(now time.Time, s sample, killLargest func(bytesMin int64, workersToo bool) bool) {
	// In the second half of the reserve, the broker itself has taken the room of the workers. Their
	// tasks can be repeated, whereas a container that exceeds its limit loses the broker.
	over := -g.bytesUntilReserve(s)
	if over > 0 && killLargest(killedBytesMin, over > max(g.budget.total, CoveredMin)/reserveShare/2) {
		g.killedAt.Store(&now)
	}
}

// hasShed reports whether the last overload was less than period before a time.
func (g *Governor) hasShed(before time.Time, period time.Duration) bool {
	last := g.shedAt.Load()
	return last != nil && before.Sub(*last) < period
}

// isExhausted returns the next value of Budget.Exhausted.
func (g *Governor) isExhausted(s sample) bool {
	// Requests free their memory by themselves. The workers of tables can start at any time.
	// A request can reserve far more than it uses, which would hide as much lasting data.
	passing := min(g.heldAtCycle, max(g.budget.total, CoveredMin)/passingShare)
	lasting := max(s.live-passing, 0) + max(s.outside, s.code+g.budget.Size(TableWorkers))
	percent := 100 * lasting / max(g.budget.total, CoveredMin)
	switch {
	case g.budget.Exhausted():
		return percent >= relievedPercent
	case g.cacheFraction == 1./floorShare && g.cycleAt.After(g.resizedAt): // measured with the smallest caches
		return percent >= exhaustedPercent
	}
	// The caches need seconds to shrink. Fast growth, as after a restart, must stop sooner.
	return percent >= 100
}

// fitCaches halves the caches while memory is short, and otherwise lets them grow slowly. Only a
// collection shows the effect, so it pauses after each change.
func (g *Governor) fitCaches(now time.Time, short bool) {
	fraction := min(g.cacheFraction+cacheGrowth, 1)
	if short {
		fraction = max(g.cacheFraction/2, 1./floorShare)
	}
	if fraction != g.cacheFraction && now.Sub(g.resizedAt) >= collectEvery {
		g.cacheFraction, g.resizedAt = fraction, now
		g.budget.resizeCaches(fraction)
	}
}

// Problems reports that memory is exhausted or has been short for a while, and the pools that will
// soon refuse clients.
func (g *Governor) Problems(now time.Time) []problem.Problem {
	found, used := g.shortage(now), g.budget.usage()
	if g.budget.Exhausted() {
		found = append(found, problem.Problem{
			Cause: "memory is exhausted. Users with many connections, group members, offsets or producers get no further ones, " +
				"new partitions can be refused, and tables with large schemas do not start",
			Remedy: "stop unneeded clients, delete unused topics and groups, raise the setting memory, or add brokers",
		})
	}
	if g.hasShed(now, overloadReported) {
		found = append(found, problem.Problem{
			Cause:  "memory nearly ran out in the last ten minutes. If a client had many connections, the broker closed most of them",
			Remedy: "find that client in the broker's log, and limit its connections; or raise the setting memory",
		})
	}
	if last := g.killedAt.Load(); last != nil && now.Sub(*last) < overloadReported {
		found = append(found, problem.Problem{
			Cause: "memory nearly ran out in the last ten minutes, so the broker killed a child process: " +
				"a transform, a schema check, a filter or a table worker",
			Remedy: "deploy large transforms with less --memory, delete unused topics and groups, or raise the setting memory",
		})
	}
	for _, pool := range slices.Sorted(maps.Keys(used)) {
		// A single client is refused at seven eighths (fair.StorageLimit).
		if size, remedy := g.budget.Size(pool), rules[pool].remedy; remedy != "" && used[pool] > size/4*3 {
			found = append(found, problem.Problem{
				Cause:  fmt.Sprintf("the pool %s has %d of %d MiB. Near its limit, it refuses its largest users", pool, used[pool]/mib, size/mib),
				Remedy: remedy + ", or raise the setting memory",
			})
		}
	}
	return found
}

func (g *Governor) shortage(now time.Time) []problem.Problem {
	since := g.shortSince.Load()
	if since == nil || now.Sub(*since) < problemAfter {
		return nil
	}
	used := g.budget.usage()
	pools := slices.SortedFunc(maps.Keys(used), func(a, b Pool) int { return cmp.Compare(used[b], used[a]) })
	var largest []string
	for _, pool := range pools[:min(len(pools), 3)] {
		largest = append(largest, fmt.Sprintf("%s %d MiB", pool, used[pool]/mib))
	}
	return []problem.Problem{{
		Cause: fmt.Sprintf("memory has been short for %s, so the clients that use most of it wait. The broker and its children use %d of %d MiB; "+
			"the largest pools are %s", now.Sub(*since).Round(time.Second), measure().resident/mib, g.budget.total/mib, strings.Join(largest, ", ")),
		Remedy: "raise the setting memory, or add brokers",
	}}
}
