package sim

import (
	"testing"
	"time"
)

// Batches that were acked from memory are lost only when brokers crash: not through elections,
// network partitions, pauses or slow disks. write_caching.go checks that rule. This test shows that
// histories with crashes do lose batches, and that histories without crashes do not.
func TestWriteCachingLosesOnlyWithMemory(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("-seed selects a single history")
	}
	for _, c := range []struct {
		name   string
		shape  *Shape
		losses bool
	}{
		{"nobody dies", three(func(s *Shape) {
			s.PartitionEvery, s.PauseEvery, s.SlowEvery, s.TransferEvery = 600*time.Millisecond, time.Second, time.Second, 400*time.Millisecond
		}), false},
		{"processes die", three(func(s *Shape) {
			s.CrashEvery, s.PartitionEvery, s.SlowEvery = 200*time.Millisecond, 700*time.Millisecond, time.Second
		}), true},
		{"power cuts", three(func(s *Shape) {
			s.CrashEvery, s.PowerShare, s.PartitionEvery, s.TransferEvery = 200*time.Millisecond, 10, 700*time.Millisecond, 400*time.Millisecond
		}), true},
	} {
		t.Run(c.name, func(t *testing.T) {
			c.shape.WriteCaching, c.shape.SlowFlushes, c.shape.ProduceEvery = true, true, 25*time.Millisecond
			var sum Stats
			// Few crashes happen during a flush, so a loss may need more seeds.
			for seed := uint64(1); seed <= 4 || c.losses && sum.ReplicatedLost == 0 && seed <= 20; seed++ {
				r := play(t, Config{Seed: seed, Shape: c.shape})
				report(t, r)
				sum.add(r.Stats)
			}
			if sum.Replicated < 200 || c.losses != (sum.ReplicatedLost > 0) {
				t.Errorf("%d entries were acknowledged from memory, %d lost", sum.Replicated, sum.ReplicatedLost)
			}
			t.Logf("%+v", sum)
		})
	}
}

// An entry that is committed on the followers' disks before the leader has flushed it survives
// power cuts, elections and slow disks, like every other acked entry.
func TestDecidedOutlivesTheLeader(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("-seed selects a single history")
	}
	shape := three(func(s *Shape) {
		s.SlowFlushes, s.ProduceEvery = true, 25*time.Millisecond
		s.CrashEvery, s.PowerShare, s.PartitionEvery, s.SlowEvery, s.TransferEvery = 200*time.Millisecond,
			10, 700*time.Millisecond, time.Second, 400*time.Millisecond
	})
	var sum Stats
	for seed := uint64(1); seed <= 6; seed++ {
		r := play(t, Config{Seed: seed, Shape: shape})
		report(t, r)
		sum.add(r.Stats)
	}
	if sum.CommittedByOthers < 10 || sum.PowerCuts < 20 {
		t.Errorf("committed %d times without the leader's disk, %d power cuts", sum.CommittedByOthers, sum.PowerCuts)
	}
	t.Logf("%+v", sum)
}
