package sim

import (
	"testing"
	"time"

	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/partition"
	"tidewater/broker/tables"
	"tidewater/internal/disk"
	"tidewater/recovery/restored"
	"tidewater/tiering/archive"
)

// three returns a fault-free shape with three brokers, modified by change.
func three(change func(*Shape)) *Shape {
	return shape(func(s *Shape) {
		s.Brokers, s.Length = 3, 8*time.Second
		change(s)
	})
}

// seedsMax is the number of seeds within which each planted fault must be caught.
const seedsMax = 200

// Each case disables one safeguard of a replicated cluster. The checks on client responses or on
// replica state must catch it.
func TestPlantedClusterFaults(t *testing.T) {
	cut := func(s *Shape) { s.PartitionEvery, s.ProduceEvery = 700*time.Millisecond, 40*time.Millisecond }
	for _, c := range []struct {
		name  string
		cfg   Config
		rules []Rule
	}{
		// A write is treated as durable before its flush, and the power is cut.
		{"ack before flush", Config{
			Shape: three(func(s *Shape) { s.CrashEvery, s.PowerShare = 500*time.Millisecond, 10 }),
			Raft:  multiraft.Fault{AckBeforeFlush: true},
		}, []Rule{acked, votes, agreed, sane, once, oneLeader}},
		// A leader acks entries that only it has in memory, and then loses its leadership.
		{"ack from own memory alone", Config{
			Shape: three(func(s *Shape) {
				cut(s)
				s.WriteCaching, s.SlowFlushes, s.PauseEvery = true, true, time.Second
			}),
			Raft: multiraft.Fault{ReplicatedAlone: true},
		}, []Rule{acked}},
		{"ack from own memory alone, seen by clients", Config{
			Shape: three(func(s *Shape) {
				cut(s)
				s.WriteCaching, s.SlowFlushes, s.PauseEvery = true, true, 2*time.Second
			}),
			Raft: multiraft.Fault{ReplicatedAlone: true}, Blind: []Rule{acked},
		}, []Rule{acked, once, ordered}},
		// A follower accepts entries from a replaced leader.
		{"stale leader's entries", Config{
			Shape: three(func(s *Shape) {
				s.PauseEvery, s.ProduceEvery, s.Length = 150*time.Millisecond, 5*time.Millisecond, 15*time.Second
			}),
			Raft: multiraft.Fault{SkipTermCheck: true},
		}, []Rule{agreed, sane, oneLeader, acked, working}},
		// A new leader serves reads before it knows the commit index.
		{"stale reads", Config{
			Shape: three(func(s *Shape) {
				cut(s)
				s.PauseEvery, s.TransferEvery = 2*time.Second, 300*time.Millisecond
			}),
			Parts: partition.Fault{ShowUnconfirmed: true},
		}, []Rule{acked, offsets}},
		// A leader does not confirm its leadership with a majority, so it answers producers from
		// stale state.
		{"stale leader's judgement", Config{
			Shape: three(func(s *Shape) {
				cut(s)
				s.PauseEvery, s.TransferEvery, s.ProduceEvery = 500*time.Millisecond, 200*time.Millisecond, 20*time.Millisecond
			}),
			Raft: multiraft.Fault{StaleReads: true},
		}, []Rule{once, ordered, acked, offsets}},
		// A journal file is reused without rewriting the votes in it.
		{"votes lost with a journal file", Config{
			Shape: three(func(s *Shape) {
				s.Idle, s.JournalFileBytes, s.ProduceEvery = 5, 32<<10, 30*time.Millisecond
				s.CrashEvery, s.PowerShare = 2*time.Second, 5
			}),
			Journal: journal.Fault{KeepHardStates: true},
		}, []Rule{votes, oneLeader, sane}},
		// Directory syncs do nothing, so new files can disappear in a power cut.
		{"directory not synced", Config{
			Shape: three(func(s *Shape) { s.CrashEvery, s.PowerShare = time.Second, 10 }),
			Disk:  []disk.Rule{{Lie: true, When: func(c disk.Call) bool { return c.Op == disk.OpSyncDir }}},
		}, []Rule{acked, votes, sane}},
		// The journal retries a failed sync and trusts the second result.
		{"sync tried again", Config{
			Shape: three(func(s *Shape) {
				s.SyncEvery, s.CrashEvery, s.PowerShare = time.Second, time.Second, 10
			}),
			Journal: journal.Fault{RetrySync: true},
		}, []Rule{acked, votes, sane}},
		// A broker with an empty disk votes under its old replica id.
		{"wiped disk votes", Config{
			Shape: three(func(s *Shape) {
				cut(s)
				s.WipeEvery, s.CrashEvery = 800*time.Millisecond, time.Second
			}),
			Raft: multiraft.Fault{WipedRejoins: true},
		}, []Rule{acked, agreed, oneLeader, sane, votes}},
		// A follower assigns offsets to batches and forwards them to the leader.
		{"proposals forwarded", Config{Shape: three(cut), Raft: multiraft.Fault{Forward: true}, Parts: partition.Fault{AppendAnywhere: true}},
			[]Rule{sane, agreed, once, acked, rest}},
		// A truncation does not roll back the producer state.
		{"producers not rolled back", Config{Shape: three(cut), Parts: partition.Fault{KeepProducers: true}},
			[]Rule{once, rest, sane, acked, ordered}},
		// A duplicate is acked before its original is committed.
		{"duplicate acked uncommitted", Config{
			Shape: three(func(s *Shape) {
				cut(s)
				s.SlowEvery = time.Second
			}),
			Parts: partition.Fault{AckUncommittedDuplicates: true},
		}, []Rule{once, acked, ordered, offsets}},
		// A replaced leader overwrites its successor's manifest.
		{"two manifests of one number", Config{
			Shape: three(func(s *Shape) {
				cut(s)
				s.OutageEvery, s.PauseEvery = time.Second, 2*time.Second
			}),
			Archive: archive.Faults{OverwriteManifest: true},
		}, []Rule{reused, fencing}},
		// After a restore, a broker starts to write the table while its new replica of a partition
		// is still empty. The log then seems to end before the table does.
		{"a late replica's end is taken for the log's end", Config{
			Shape: three(func(s *Shape) {
				s.Partitions, s.Length, s.ProduceEvery = 3, 30*time.Second, 8*time.Second
				s.RestoreEvery, s.WipeEvery, s.TransferEvery = 8*time.Second, 700*time.Millisecond, 150*time.Millisecond
				s.JoinDelay = 5 * time.Second
			}),
			// A fork would tell the committer where the restored log ends, and hide the fault.
			Tables: tables.Fault{TrustLateReplica: true}, Restore: restored.Fault{ForkLost: true},
		}, []Rule{rows}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if *seedFlag != 0 {
				t.Skip("-seed selects a single history")
			}
			caught(t, seedsMax, c.cfg, func(cfg *Config) {
				cfg.Raft, cfg.Journal, cfg.Parts = multiraft.Fault{}, journal.Fault{}, partition.Fault{}
				cfg.Disk, cfg.Archive, cfg.Tables = nil, archive.Faults{}, tables.Fault{}
			}, c.rules...)
		})
	}
}
