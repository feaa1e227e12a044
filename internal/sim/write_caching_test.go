package sim

import (
	"testing"
	"time"
)

// What producers were answered for from memory is lost when brokers lose their
// memory and in no other case: not by elections, cuts of the network, stopped
// processes or slow disks. The rules hold that (held.go); here histories with
// and without crashes show that both happen.
func TestWriteCachingLosesOnlyWithMemory(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("one seed is played")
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
			// Few crashes fall into the time of a flush, so more seeds may be needed.
			for seed := uint64(1); seed <= 4 || c.losses && sum.ReplicatedLost == 0 && seed <= 20; seed++ {
				r := play(t, Config{Seed: seed, Shape: c.shape})
				report(t, r)
				sum.add(r.Stats)
			}
			if sum.Replicated < 200 || c.losses != (sum.ReplicatedLost > 0) {
				t.Errorf("%d entries were answered for from memory, %d lost", sum.Replicated, sum.ReplicatedLost)
			}
			t.Logf("%+v", sum)
		})
	}
}

// Shows that what followers have on disk, and their leader has not yet, outlives power
// cuts, elections and slow disks, as everything that was acknowledged does.
func TestDecidedOutlivesTheLeader(t *testing.T) {
	if *seedFlag != 0 {
		t.Skip("one seed is played")
	}
	shape := three(func(s *Shape) {
		s.SlowFlushes, s.ProduceEvery = true, 25*time.Millisecond
		s.CrashEvery, s.PowerShare, s.PartitionEvery, s.SlowEvery, s.TransferEvery = 200*time.Millisecond, 10, 700*time.Millisecond, time.Second, 400*time.Millisecond
	})
	var sum Stats
	for seed := uint64(1); seed <= 6; seed++ {
		r := play(t, Config{Seed: seed, Shape: shape})
		report(t, r)
		sum.add(r.Stats)
	}
	if sum.CommittedByOthers < 10 || sum.PowerCuts < 20 {
		t.Errorf("decided %d times without the leader's disk, %d power cuts", sum.CommittedByOthers, sum.PowerCuts)
	}
	t.Logf("%+v", sum)
}
