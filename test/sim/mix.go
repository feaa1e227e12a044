package sim

import (
	"math/rand/v2"
	"time"
)

const (
	// quickSeeds is the number of seeds that `make test-all` runs. None of them uses a mix.
	quickSeeds = 200
	// mixEvery selects the later seeds that use a mix: its multiples. A mix takes as long as ten
	// ordinary histories, so mixes take about a third of a long run. `-share 19/20` runs only
	// mixes.
	mixEvery = 20
)

// mixes are shapes that draw never produces: long histories with many kinds of fault at once. Each
// function modifies a shape that was drawn from the seed.
var mixes = []func(s *Shape){
	// An ordinary history, but long enough to expose problems that build up slowly.
	func(s *Shape) { s.Length = 60 * time.Second },
	// Five brokers, two of which are often unavailable.
	func(s *Shape) {
		s.Brokers, s.Length = 5, 15*time.Second
		s.PartitionEvery, s.CrashEvery, s.PauseEvery = 2*time.Second, 2*time.Second, 4*time.Second
		s.WipeEvery, s.TransferEvery = 5*time.Second, time.Second
	},
	// Most kinds of fault, with restores in between.
	func(s *Shape) {
		s.Brokers, s.Length, s.Replica = 3, 25*time.Second, true
		s.PartitionEvery, s.CrashEvery, s.PauseEvery = 3*time.Second, 2*time.Second, 5*time.Second
		s.WipeEvery, s.TransferEvery, s.RestoreEvery = 9*time.Second, time.Second, 9*time.Second
		s.OutageEvery, s.SyncEvery, s.FullEvery = 3*time.Second, 8*time.Second, 8*time.Second
		s.RotEvery, s.ClockEvery, s.SlowEvery = 6*time.Second, 8*time.Second, 5*time.Second
	},
	// Many transactions, with frequent coordinator moves and producer fencing.
	func(s *Shape) {
		s.busy()
		s.Length, s.Replica = 25*time.Second, true
		s.PartitionEvery, s.CrashEvery, s.TransferEvery = 2*time.Second, 2*time.Second, 700*time.Millisecond
		s.OutageEvery, s.FenceEvery, s.RestoreEvery = 4*time.Second, time.Second, 8*time.Second
	},
	// Uploads to the bucket lag by different amounts, and the cluster is lost repeatedly while
	// transactions run and clients delete records.
	func(s *Shape) {
		s.busy()
		s.Length, s.Replica, s.SegmentBytes = 20*time.Second, false, 8<<10
		s.PartitionEvery, s.TransferEvery, s.OutageEvery = 4*time.Second, 2*time.Second, 3*time.Second
		s.RestoreEvery, s.ZombieShare, s.UnreadShare = 5*time.Second, 5, 3
		s.DeleteEvery = time.Second
	},
	// Replicas are rebuilt from copied segments while the copier runs.
	func(s *Shape) {
		s.busy()
		s.Length = 30 * time.Second
		s.PartitionEvery, s.CrashEvery, s.TransferEvery = 2*time.Second, 2*time.Second, 700*time.Millisecond
		s.PauseEvery, s.WipeEvery = 4*time.Second, 8*time.Second
		s.copy()
	},
}

// busy sets up three brokers and three transactional ids, without groups or write caching.
func (s *Shape) busy() {
	s.Brokers, s.Transactions, s.Partitions, s.Idle = 3, 3, 2, 0
	s.Copies, s.Shares, s.WriteCaching, s.SlowFlushes = false, false, false, false
}

// mix replaces the shape if the seed is one that uses a mix. Such seeds cycle through mixes.
func (s *Shape) mix(seed uint64, rng *rand.Rand) {
	if seed > quickSeeds && seed%mixEvery == 0 {
		*s = draw(rng)
		mixes[seed/mixEvery%uint64(len(mixes))](s)
	}
}
