package memory

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
	"time"

	"tidewater/internal/limit/fair"
)

func TestDefaultFollowsMachineOrContainer(t *testing.T) {
	for m, want := range map[Machine]int64{
		{}: 1024, {64 << 30, 64 << 30}: 16384, {2 << 30, 2 << 30}: 1024, {1 << 30, 1 << 30}: 896, {64 << 30, 4 << 30}: 3584, {64 << 30, mib}: 64,
	} {
		if got := m.Default(); got != want*mib {
			t.Errorf("%+v: %d MiB, want %d", m, got/mib, want)
		}
	}
}

func TestFairLimitOfTheLogIsReachedFirst(t *testing.T) {
	for total := int64(TotalMin); total < 1<<40; total += total / 3 {
		if b := New(total, nil); b.Size(UnwrittenBatches) > b.Size(RaftEntries)*4/5 {
			t.Errorf("of %d bytes: %v", total, b.sizes)
		}
	}
}

func TestEachPoolIsDocumented(t *testing.T) {
	page, err := os.ReadFile("../../../docs/operations/memory.md")
	for pool := range rules {
		if !strings.Contains(string(page), "`"+string(pool)+"`") {
			t.Errorf("the page lacks %s (%v)", pool, err)
		}
	}
}

func join(l *fair.Limit, user string) *fair.Share {
	s := new(fair.Share)
	l.Join(s, fair.Client{User: user})
	return s
}

// One user fills all pools that clients share, while children have 300 MiB. No collection happens.
func TestGreedyClientWaitsAndOthersGoOn(t *testing.T) {
	b := New(1<<30, nil)
	g, now, s := NewGovernor(b), time.Now(), sample{outside: 300 * mib, live: 100 * mib, cycle: 1}
	var greedy []*fair.Share
	pools := []Pool{Requests, FetchAnswers, ColdReads, Answers, Policies, Proxy, Registry}
	for _, pool := range pools {
		greedy = append(greedy, join(b.Limit(pool, fair.Config{}), "mallory"))
	}
	var held, limit int64
	for range 300 {
		limit, _ = g.step(now, s)
		for i, share := range greedy {
			if share.TryTake(mib) {
				held += mib * max(rules[pools[i]].cost, 1)
			}
		}
	}
	if s.live+held > limit || held < 200*mib || limit+s.outside > 1<<30 {
		t.Errorf("the client holds %d MiB, and the runtime may have %d", held/mib, limit/mib)
	}
	for _, share := range greedy {
		if !join(share.Limit(), "alice").TryTake(mib) {
			t.Error("another user gets nothing")
		}
	}

	g.step(now, s)
	now = now.Add(problemAfter)
	if _, collect := g.step(now, s); !collect || len(g.Problems(now)) != 1 {
		t.Errorf("after a minute: collect is %t, and the problems are %v", collect, g.Problems(now))
	}
	s.outside = 0 // the children have ended
	if _, collect := g.step(now, s); collect || len(g.Problems(now)) != 0 || !greedy[1].TryTake(mib) {
		t.Error("memory is still short")
	}
}

func TestNearlyFullPoolIsAProblemUnlessWaitingFreesIt(t *testing.T) {
	b := New(1<<30, nil)
	for pool, eighths := range map[Pool]int64{Producers: 7, GroupOffsets: 4, RecentBatches: 8} {
		b.Track(pool, func() int64 { return b.Size(pool) / 8 * eighths })
	}
	if got := NewGovernor(b).Problems(time.Now()); len(got) != 1 || !strings.Contains(got[0].Cause, "producers has 56 of 64 MiB") {
		t.Errorf("the problems are %v", got)
	}
}

func TestLimitOfTheRuntimeStaysAboveLiveData(t *testing.T) {
	if limit, _ := NewGovernor(New(1<<30, nil)).step(time.Now(), sample{live: 2 << 30}); limit <= 2<<30 {
		t.Errorf("the limit is %d", limit)
	}
}

func TestCacheShrinksWhileMemoryIsShort(t *testing.T) {
	b := New(1<<30, nil)
	var size int64
	b.Shrinkable(RecentBatches, func(bytes int64) { size = bytes })
	g, now := NewGovernor(b), time.Now()
	for _, phase := range []struct{ live, seconds, want int64 }{{800 * mib, 4, 16 * mib}, {100 * mib, 60, 128 * mib}} {
		for range phase.seconds {
			now = now.Add(time.Second)
			g.step(now, sample{live: phase.live})
		}
		if size != phase.want {
			t.Errorf("with %d MiB of live data, the cache has %d MiB", phase.live/mib, size/mib)
		}
	}
}

func TestShortMemoryLeavesOneTurn(t *testing.T) {
	b := New(CoveredMin, Sizes{ConsoleReads: 30})
	turns := b.Turns(ConsoleReads, 10)
	ctx, stop := context.WithCancel(t.Context())
	stop() // a client that has to wait gives up
	gets := func(user string) bool { return turns.Reserve(ctx, fair.Client{User: user}, 1) != nil }
	b.resizeCaches(1. / floorShare)
	if !gets("a") || gets("b") || b.usage()[ConsoleReads] != 10 {
		t.Error("short memory does not leave exactly one turn")
	}
	b.resizeCaches(1)
	if gets("a") || !gets("b") || !gets("c") || gets("d") {
		t.Error("free memory does not give one turn each to three users")
	}
}

func TestOnlyLastingDataExhaustMemory(t *testing.T) {
	b := New(1<<30, nil)
	g, now, s := NewGovernor(b), time.Now(), sample{outside: 70 * mib, code: 70 * mib}
	requests := join(b.Limit(Requests, fair.Config{}), "alice")
	for _, phase := range []struct {
		name                      string
		lasting, requests, caches int64 // in MiB
		want                      bool
	}{
		{"full caches and requests", 400, 128, 250, false},
		{"below the threshold", 520, 128, 0, false},
		{"above it", 560, 0, 0, true},
		{"slightly below it", 500, 0, 0, true},
		{"the load has gone", 400, 0, 250, false},
		{"above the figure", 720, 0, 0, true},
	} {
		requests.Add(phase.requests*mib - requests.Used())
		for range 5 {
			now, s.cycle = now.Add(collectEvery), s.cycle+1
			s.live = (phase.lasting + phase.requests + int64(g.cacheFraction*float64(phase.caches))) * mib
			if g.step(now, s); b.Exhausted() && !phase.want {
				t.Errorf("%s: memory is exhausted", phase.name)
			}
		}
		if phase.want {
			if _, collect := g.step(now.Add(recheckEvery), s); !collect || !b.Exhausted() || len(g.Problems(now)) != 1 {
				t.Errorf("%s: collect is %t, and the problems are %v", phase.name, collect, g.Problems(now))
			}
		}
	}
}

func TestUnusedReservationsDoNotHideLastingData(t *testing.T) {
	b := New(1<<30, nil)
	join(b.Limit(Catalog, fair.Config{}), "mallory").Add(60 * mib) // counts eight times
	g, now, s := NewGovernor(b), time.Now(), sample{live: 680 * mib, outside: 70 * mib, code: 70 * mib}
	for range 5 {
		now, s.cycle = now.Add(collectEvery), s.cycle+1
		g.step(now, s)
	}
	if !b.Exhausted() || b.Overloaded() {
		t.Errorf("Exhausted is %t, and Overloaded is %t", b.Exhausted(), b.Overloaded())
	}
}

func TestOptionalWorkGivesWayWhenMemoryRunsOut(t *testing.T) {
	b := New(1<<30, nil)
	g := NewGovernor(b)
	for i, phase := range []struct {
		live   int64 // in MiB, during the work
		starts bool
		want   error
	}{{600, true, nil}, {950, true, ErrExhausted}, {950, false, ErrExhausted}} {
		started := false
		err := b.Optional(t.Context(), func(ctx context.Context) error {
			started = true
			g.step(time.Now(), sample{cycle: uint64(i + 1), live: phase.live * mib})
			return ctx.Err()
		})
		if started != phase.starts || !errors.Is(err, phase.want) || len(b.optional) != 0 {
			t.Errorf("phase %d: started is %t, %d calls are kept, and the error is %v", i, started, len(b.optional), err)
		}
	}
}

// Live data near the figure shed one client at a time, each after a new measurement.
func TestOverloadShedsClientsUntilMemoryIsFree(t *testing.T) {
	b, sheds := New(1<<30, nil), 0
	b.OnOverload(func() {
		if sheds++; !b.Exhausted() {
			t.Error("the client can replace its connections")
		}
	})
	g, now := NewGovernor(b), time.Now()
	for _, phase := range []struct {
		name       string
		after      time.Duration
		sample     sample
		sheds      int
		overloaded bool
	}{
		{"below the threshold", 0, sample{cycle: 1, live: 700 * mib, outside: 150 * mib}, 0, false},
		{"the children have the memory", 0, sample{cycle: 2, live: 350 * mib, outside: 600 * mib}, 0, false},
		{"above the threshold", 0, sample{cycle: 3, live: 850 * mib, outside: 70 * mib}, 1, true},
		{"the requests are ending", time.Second, sample{cycle: 4, live: 850 * mib, outside: 70 * mib}, 1, true},
		{"the same measurement", shedEvery, sample{cycle: 4, live: 850 * mib, outside: 70 * mib}, 1, true},
		{"a new one", 0, sample{cycle: 5, live: 850 * mib, outside: 70 * mib}, 2, true},
		{"memory is free", shedEvery, sample{cycle: 6, live: 100 * mib, outside: 70 * mib}, 2, true},
		{"and stays free", overloadLasts, sample{cycle: 7, live: 100 * mib, outside: 70 * mib}, 2, false},
	} {
		now = now.Add(phase.after)
		if g.step(now, phase.sample); sheds != phase.sheds || b.Overloaded() != phase.overloaded {
			t.Errorf("%s: %d clients were shed, and Overloaded is %t", phase.name, sheds, b.Overloaded())
		}
	}
	if recent, later := g.Problems(now), g.Problems(now.Add(overloadReported)); len(recent) != 1 || len(later) != 0 {
		t.Errorf("the problems are %v, and later %v", recent, later)
	}
}

func TestChildIsKilledBeforeTheFigureIsReached(t *testing.T) {
	for s, want := range map[sample]bool{
		{resident: 970 * mib, live: 500 * mib, outside: 450 * mib}: true,
		{resident: 950 * mib, live: 500 * mib, outside: 450 * mib}: false,
		{resident: 970 * mib, live: 200 * mib, outside: 450 * mib}: true, // a collection would come too late
	} {
		g, now, killed := NewGovernor(New(1<<30, nil)), time.Now(), false
		g.killChild(now, s, func(int64, bool) bool { killed = true; return true })
		if reported := len(g.Problems(now)) > 0; killed != want || reported != want {
			t.Errorf("%+v: killed is %t, and reported %t", s, killed, reported)
		}
	}
}

func TestWorkersOfTablesAreKilledLast(t *testing.T) {
	for resident, want := range map[int64]bool{970 * mib: false, 1000 * mib: true} {
		got := !want
		NewGovernor(New(1<<30, nil)).killChild(time.Now(), sample{resident: resident}, func(_ int64, workersToo bool) bool { got = workersToo; return true })
		if got != want {
			t.Errorf("at %d MiB, workers may be killed: %t", resident/mib, got)
		}
	}
}

func TestChildrenCannotPassTheFigureBetweenTwoMeasurements(t *testing.T) {
	for _, total := range []int64{CoveredMin, 4 << 30} {
		g := NewGovernor(New(total, nil))
		for s := (sample{}); g.bytesUntilReserve(s) >= 0; s.resident += mib {
			if reached := s.resident + g.pauseAfter(s).Milliseconds()*growthBytesPerMs; reached > total {
				t.Fatalf("from %d MiB, children reach %d of %d MiB", s.resident/mib, reached/mib, total/mib)
			}
		}
	}
}

func TestLargeReservationsPauseUntilACollection(t *testing.T) {
	b := New(1<<30, nil)
	g, now, pool := NewGovernor(b), time.Now(), b.Limit(FetchAnswers, fair.Config{})
	gets := func(bytes int64) bool {
		s := join(pool, "alice")
		defer s.Leave()
		return s.TryTake(bytes)
	}
	for i, phase := range []struct {
		name      string
		collected bool  // just before
		resident  int64 // in MiB
		paused    bool
	}{
		{"below the reserve", false, 950, false},
		{"in the reserve", false, 970, true},
		{"a collection has freed nothing", true, 1100, false},
		{"new garbage", false, 1140, true},
		{"the load has gone", false, 500, false},
		{"in the reserve again", false, 970, true},
	} {
		s := sample{resident: phase.resident * mib, cycle: uint64(i)} // the runtime has just collected
		if phase.collected {
			g.collected = s.resident
		}
		now = now.Add(collectEvery)
		if _, collect := g.step(now, s); collect != phase.paused || gets(15*mib) == phase.paused || !gets(mib) {
			t.Errorf("%s: collect is %t; 15 MiB are granted: %t; 1 MiB is: %t", phase.name, collect, gets(15*mib), gets(mib))
		}
	}
	if after := g.collect(sample{}); g.collected != after.resident {
		t.Errorf("a collection has left %d bytes, but the next pause goes by %d", after.resident, g.collected)
	}
}
