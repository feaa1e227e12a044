package sim

import (
	"math/rand/v2"
	"time"

	"tidewater/internal/topicconfig"
)

// Shape holds the parameters of a history: sizes, workloads and fault rates. Each seed disables
// most faults, so that the cluster makes enough progress to test the remaining ones.
type Shape struct {
	Brokers    int
	Dirs       int  // data directories per broker; with two, replicas move between them
	Partitions int  // partitions of the table topic
	Idle       int  // Raft groups that no client writes to
	Replica    bool // a read replica follows the bucket
	// Transactions is the number of transactional ids. If it is not 0, there is also a compacted
	// topic.
	Transactions int
	// Link makes the first idle partition a mirror (link.go). It is cut over after CutoverAfter, unless
	// that is 0.
	Link         bool
	CutoverAfter time.Duration
	// Copies adds a client that copies the table topic to another topic, exactly once.
	Copies bool
	// Shares adds a share group that reads the table topic.
	Shares bool
	// Merges has the broker and outside writers merge the table's files (merges.go).
	Merges bool
	// Upserts is the format version of a table with one row per key (upserts.go), or 0 if each record
	// adds a row. It does not go with WriteCaching or MountEvery, which have no reference log.
	Upserts int
	// External puts the table into a catalog that restores do not reach. It does not go with Merges,
	// Upserts, BucketMoveEvery or MountEvery.
	External bool
	// TableTasks has the leaders of partitions write the table's files (table_tasks.go).
	TableTasks bool
	// SegmentMerges has leaders merge small segments in the bucket.
	SegmentMerges bool
	// ConcurrentTails has the uploads of tail objects end in any order.
	ConcurrentTails bool
	// TieredRegister makes the compacted topic a tiered one, which leaders compact in the bucket.
	TieredRegister bool
	// JoinDelay is how much later than partition 0 the other replicas of a wiped broker join their
	// groups.
	JoinDelay time.Duration
	Length    time.Duration

	JournalFileBytes int64
	LargeBytes       int64 // entries of this size can stay in shared files; 0 means no shared files
	SegmentBytes     int64
	LocalBytes       int64 // local retention
	RetentionBytes   int64 // total retention; -1 keeps everything
	SlowFlushes      bool  // journal flushes are often delayed
	WriteCaching     bool  // producers get acks from memory (write.caching)
	ValueBytesMax    int
	TailBytesMax     int // limit for the batches in one tail object

	ProduceEvery time.Duration // mean interval between the batches of one producer

	DeleteEvery time.Duration // a client deletes records; 0 means never
	FenceEvery  time.Duration // a new writer takes over a transactional id

	// Faults. A duration is the mean interval between two faults; 0 means never.
	CrashEvery   time.Duration // a process crashes at some disk or bucket call
	CrashIn      string        // an actor that triggers additional crashes; "" for none
	CrashShare   int           // one in this many turns of that actor triggers a crash
	PowerShare   int           // crashes out of ten that also cut the power
	OutageEvery  time.Duration // the bucket is down, flaky or slow
	CutOffEvery  time.Duration // one broker cannot reach the bucket
	DownFor      time.Duration // if not 0, the bucket is down for so long in every outage
	Flaky        bool          // every outage is of the flaky kind
	FullEvery    time.Duration // a disk is full
	SyncEvery    time.Duration // an fsync of a journal file or partition file fails
	RestoreEvery time.Duration // the cluster is abandoned and restored from the bucket
	PromoteEvery time.Duration // a read replica is promoted, and replaced clusters fail back
	ZombieShare  int           // restores out of ten that leave the old brokers running
	UnreadShare  int           // restores out of ten that crash just before their report

	// Commands of an operator, with their mean intervals; 0 means never.
	BucketMoveEvery time.Duration // the clusters move to the other bucket (bucket_move.go)
	MountEvery      time.Duration // the table topic goes to a new cluster (mount.go); not with Transactions

	// Faults that are mainly for clusters of several brokers.
	PartitionEvery time.Duration // the network is partitioned
	PauseEvery     time.Duration // a process is paused
	ClockEvery     time.Duration // a broker's clock jumps
	SlowEvery      time.Duration // a broker's disk is slow
	TransferEvery  time.Duration // a leader transfers its leadership
	WipeEvery      time.Duration // a broker restarts with empty disks
	RotEvery       time.Duration // bits flip in a flushed file
}

// draw returns a random shape.
func draw(rng *rand.Rand) Shape {
	pick := func(n ...int64) int64 { return n[rng.IntN(len(n))] }
	often := func() time.Duration { return time.Duration(2000+rng.IntN(5000)) * time.Millisecond }
	maybe := func(share int) time.Duration {
		d := often()
		if rng.IntN(10) >= share {
			return 0
		}
		return d
	}
	s := Shape{
		Brokers: 1, Partitions: 2 + rng.IntN(2), Idle: rng.IntN(4), Replica: rng.IntN(2) == 0, Length: time.Duration(7+rng.IntN(8)) * time.Second,
		JournalFileBytes: pick(32<<10, 64<<10, 256<<10), SegmentBytes: pick(8<<10, 16<<10, 32<<10),
		LocalBytes: pick(0, 8<<10, 24<<10), RetentionBytes: pick(-1, -1, -1, 64<<10),
		ValueBytesMax: int(pick(100, 600, 1500)), TailBytesMax: int(pick(4<<10, 16<<10, 1<<20)),
		ProduceEvery: time.Duration(pick(60, 120, 250)) * time.Millisecond,
		DeleteEvery:  maybe(2), CrashEvery: maybe(6), PowerShare: int(pick(0, 5, 10)), OutageEvery: maybe(5),
		CrashIn: []string{"", "", "segments", "retain", "archive", "tail", "keeper", "table"}[rng.IntN(8)], CrashShare: 8, FullEvery: maybe(2),
		SyncEvery: maybe(2) * 2, RestoreEvery: maybe(4) * 2, ZombieShare: int(pick(0, 5, 10)),
		ClockEvery: maybe(1),
	}
	if rng.IntN(2) == 0 {
		s.Brokers = 3
		s.Length = time.Duration(5+rng.IntN(6)) * time.Second
		s.PartitionEvery, s.PauseEvery, s.SlowEvery = maybe(5), maybe(3), maybe(2)
		s.ClockEvery, s.TransferEvery = maybe(2), maybe(2)/2
		s.WipeEvery, s.RotEvery = maybe(2), maybe(3)
	}
	return s
}

// transact adds transactions to the shape, and sometimes a copier or a share group.
func (s *Shape) transact(rng *rand.Rand) {
	s.Transactions, s.Partitions, s.Idle = 1+rng.IntN(3), 1+rng.IntN(2), 0
	if rng.IntN(2) == 0 {
		s.FenceEvery = 1500 * time.Millisecond
	}
	if s.Brokers > 1 && s.Transactions == 3 {
		s.RotEvery = 1500 * time.Millisecond
	}
	switch rng.IntN(4) {
	case 0:
		s.copy()
	case 1:
		s.share()
	}
}

// copy adds a copier to the shape.
func (s *Shape) copy() {
	s.Copies = true
	s.keep()
}

// share adds a share group to the shape.
func (s *Shape) share() {
	s.Shares = true
	s.keep()
}

// keep disables everything that removes records from the table topic while groups read it. That
// includes restores before the epilogue: they lose the last acked records.
func (s *Shape) keep() { s.RetentionBytes, s.DeleteEvery, s.RestoreEvery = -1, 0, 0 }

// groups reports whether the history needs a group coordinator.
func (s *Shape) groups() bool { return s.Copies || s.Shares }

// settings returns the configuration of the table topic.
func (s *Shape) settings() topicconfig.Settings {
	t := topicconfig.Defaults()
	t.Tiered = true
	t.SegmentBytes, t.SegmentAge = s.SegmentBytes, 3*time.Second
	t.Retention, t.RetentionBytes = topicconfig.Unlimited, s.RetentionBytes
	t.LocalRetention, t.LocalRetentionBytes = topicconfig.Unlimited, s.LocalBytes
	t.WriteCaching = s.WriteCaching
	return t
}

// idleSettings returns the configuration of the partitions that no client writes to.
func (s *Shape) idleSettings() topicconfig.Settings {
	t := topicconfig.Defaults()
	t.Retention, t.RetentionBytes = topicconfig.Unlimited, topicconfig.Unlimited
	return t
}
