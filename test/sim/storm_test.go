package sim

import (
	"testing"
	"time"
)

// stormSeeds is the number of seeds that TestStorm runs. Each has the faults of several ordinary
// seeds.
const stormSeeds = 20

// No rule is violated when all single-broker faults are frequent and overlap.
func TestStorm(t *testing.T) {
	if *seedFlag != 0 {
		return
	}
	seeds := uint64(stormSeeds)
	if testing.Short() {
		seeds = 4 // one seed for each value of CrashIn
	}
	for seed := uint64(1); seed <= seeds; seed++ {
		s := shape(func(s *Shape) {
			s.Partitions, s.Idle, s.Replica, s.Length, s.JournalFileBytes = 3, 3, seed%2 == 0, 15*time.Second, 32<<10
			s.LocalBytes, s.RetentionBytes, s.TailBytesMax = 0, []int64{-1, 32 << 10}[seed/2%2], []int{2 << 10, 64 << 10}[seed/4%2]
			s.CrashEvery, s.PowerShare, s.OutageEvery, s.FullEvery = 1500*time.Millisecond, 5, 1500*time.Millisecond, 5*time.Second
			s.SyncEvery, s.RestoreEvery, s.ZombieShare, s.DeleteEvery = 8*time.Second, 3*time.Second, 5, 2*time.Second
			s.CrashIn, s.CrashShare = []string{"table", "archive", "keeper", "tail"}[seed%4], 10
		})
		report(t, play(t, Config{Seed: seed, Shape: s}))
	}
}

// No rule is violated when the bucket answers 503 for three minutes. Producers continue meanwhile,
// and archive, table and read replica catch up.
func TestBucketIsDownForMinutes(t *testing.T) {
	if *seedFlag != 0 {
		return
	}
	const downFor = 3 * time.Minute
	r := play(t, Config{Seed: 1, Shape: shape(func(s *Shape) {
		s.Replica, s.ProduceEvery, s.LocalBytes = true, time.Second, 0
		s.OutageEvery, s.DownFor, s.Length = 5*time.Second, downFor, downFor+30*time.Second
	})})
	report(t, r)
	if t.Logf("outages: %d, acked batches: %d", r.Stats.Outages, r.Stats.Acked); r.Stats.Outages == 0 || r.Stats.Acked < int(downFor/time.Second) {
		t.Errorf("the history has %+v", r.Stats)
	}
}
