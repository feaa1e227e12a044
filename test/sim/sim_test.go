package sim

import (
	"context"
	"flag"
	"fmt"
	"os"
	"reflect"
	"runtime/debug"
	"sync"
	"testing"
	"testing/cryptotest"
)

var (
	seedFlag  = flag.Uint64("seed", 0, "the seed that TestSeed plays; every line of it with -v")
	seedsFlag = flag.Uint64("seeds", 200, "how many seeds TestSeeds plays")
	fromFlag  = flag.Uint64("from", 0, "how many seeds TestSeeds skips at the beginning")
	shareFlag = flag.String("share", "0/1", "k/n: TestSeeds plays every n-th seed, from k on, so that n processes play all")
)

// TestMain makes garbage collection less frequent, because each history allocates much and is
// short.
func TestMain(m *testing.M) {
	debug.SetGCPercent(400)
	os.Exit(m.Run())
}

// shortSeeds is the number of seeds that `make test` runs. `make test-all` and `make sim` run more.
const shortSeeds = 40

// One in twiceEvery seeds runs twice, to check that it is deterministic.
const twiceEvery = 10

// play runs one history. It also seeds crypto/rand, because etcd/raft draws from it.
func play(t *testing.T, cfg Config) *Report {
	// The first table commit of a process fills the caches of package manifestfile, and draws random
	// bytes for that. A run before the first seed fills them, so that a seed has the same history
	// whether it runs first or later.
	warmUp.Do(func() {
		cryptotest.SetGlobalRandom(t, 1)
		Run(context.Background(), Config{Seed: 1})
	})
	cryptotest.SetGlobalRandom(t, cfg.Seed)
	return Run(context.Background(), cfg)
}

var warmUp sync.Once

func report(t *testing.T, r *Report) {
	t.Helper()
	if len(r.Violations) == 0 {
		return
	}
	for _, line := range r.Last {
		t.Log(line)
	}
	for _, v := range r.Violations {
		t.Errorf("seed %d: %s", r.Seed, v)
	}
	t.Errorf("replay it: make sim SEED=%d", r.Seed)
}

// TestSeeds runs the first seeds. No rule may be violated, and the seeds that run twice must
// produce the same trace. A run of at least 200 seeds must also exercise every counter in Stats.
func TestSeeds(t *testing.T) {
	if *seedFlag != 0 {
		return
	}
	var sum Stats
	var k, n uint64
	if _, err := fmt.Sscanf(*shareFlag, "%d/%d", &k, &n); err != nil || n == 0 {
		t.Fatalf("-share %s: want k/n", *shareFlag)
	}
	seeds := *seedsFlag
	if testing.Short() {
		seeds = min(seeds, shortSeeds)
	}
	for seed := *fromFlag + k + 1; seed <= *fromFlag+seeds; seed += n {
		r := play(t, Config{Seed: seed})
		report(t, r)
		sum.add(r.Stats)
		if seed/n%twiceEvery == 0 {
			if again := play(t, Config{Seed: seed}); again.Hash != r.Hash {
				t.Errorf("seed %d: two runs differ: %d events with hash %016x, %d with %016x", seed, r.Events, r.Hash, again.Events, again.Hash)
			}
		}
	}
	t.Logf("%d seeds: %+v", seeds, sum)
	if seeds/n >= 200 {
		happened := reflect.ValueOf(sum)
		for i := range happened.NumField() {
			if happened.Field(i).Int() < 5 {
				t.Errorf("%s happened only %d times, too few to exercise the rules about it", happened.Type().Field(i).Name, happened.Field(i).Int())
			}
		}
	}
}

func (s *Stats) add(o Stats) {
	to, from := reflect.ValueOf(s).Elem(), reflect.ValueOf(o)
	for i := range from.NumField() {
		to.Field(i).SetInt(to.Field(i).Int() + from.Field(i).Int())
	}
}

// TestSeed runs the seed from the -seed flag twice, and compares the traces.
func TestSeed(t *testing.T) {
	if *seedFlag == 0 {
		return
	}
	cfg := Config{Seed: *seedFlag}
	if testing.Verbose() {
		cfg.Line = func(s string) { t.Log(s) }
	}
	r := play(t, cfg)
	report(t, r)
	if again := play(t, Config{Seed: *seedFlag}); again.Hash != r.Hash {
		t.Errorf("two runs differ: %d events with hash %016x, %d with %016x", r.Events, r.Hash, again.Events, again.Hash)
	}
}
