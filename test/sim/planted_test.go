package sim

import (
	"slices"
	"strings"
	"testing"
	"time"

	"tidewater/broker/bucket"
	"tidewater/broker/log/journal"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/log/partition"
	"tidewater/iceberg/snapshot"
	"tidewater/tiering/archive"
)

// shape returns a fault-free shape with one broker, modified by change.
func shape(change func(*Shape)) *Shape {
	s := &Shape{
		Brokers: 1, Partitions: 2, Idle: 1, Length: 10 * time.Second, JournalFileBytes: 64 << 10, SegmentBytes: 8 << 10, LocalBytes: 8 << 10,
		RetentionBytes: -1, ValueBytesMax: 600, TailBytesMax: 16 << 10, ProduceEvery: 80 * time.Millisecond,
	}
	change(s)
	return s
}

// caught runs up to seedsMax seeds with a planted fault, until one violates a rule. That rule must
// be one of rules. The same seed must then pass after clean has removed the fault.
func caught(t *testing.T, seedsMax uint64, cfg Config, clean func(*Config), rules ...Rule) {
	t.Helper()
	if testing.Short() {
		t.Skip("takes long; make planted runs it")
	}
	for seed := uint64(1); seed <= seedsMax; seed++ {
		cfg.Seed = seed
		r := play(t, cfg)
		if len(r.Violations) == 0 {
			continue
		}
		v := r.Violations[0]
		if !slices.Contains(rules, v.Rule) {
			report(t, r)
			t.Fatalf("seed %d: caught by the wrong rule", seed)
		}
		detail, _, _ := strings.Cut(v.Detail, "\n")
		t.Logf("planted: %s\t%d\t%s\t%s", strings.TrimPrefix(t.Name(), "Test"), seed, v.Rule, detail)
		clean(&cfg)
		report(t, play(t, cfg))
		return
	}
	t.Fatalf("not caught in %d seeds", seedsMax)
}

// A power cut loses batches that were acked before their flush. Either the journal reports
// durability too early, or the Raft groups do not wait for it. Readers then miss the batches, or
// the producer's next batch gets a sequence error.
func TestAckBeforeFlushIsCaught(t *testing.T) {
	s := shape(func(s *Shape) { s.CrashEvery, s.PowerShare = 2*time.Second, 10 })
	t.Run("journal", func(t *testing.T) {
		caught(t, 20, Config{Shape: s, Journal: journal.Fault{AckBeforeFlush: true}},
			func(c *Config) { c.Journal = journal.Fault{} }, acked, votes)
	})
	t.Run("raft", func(t *testing.T) {
		caught(t, 20, Config{Shape: s, Raft: multiraft.Fault{AckBeforeFlush: true}},
			func(c *Config) { c.Raft = multiraft.Fault{} }, acked, votes, once, agreed)
	})
}

// Small journal files are reused quickly, and a few idle groups have their votes only in the oldest
// file. The fault reuses a file without rewriting its votes.
func TestHardStateNotRewrittenIsCaught(t *testing.T) {
	s := shape(func(s *Shape) {
		s.Idle, s.JournalFileBytes, s.ProduceEvery = 5, 32<<10, 50*time.Millisecond
		s.CrashEvery, s.PowerShare = 4*time.Second, 5
	})
	caught(t, 20, Config{Shape: s, Journal: journal.Fault{KeepHardStates: true}},
		func(c *Config) { c.Journal = journal.Fault{} }, votes)
}

// The fault trims a local segment before its manifest is written. The check of the bucket catches
// that at once. Without that check, readers miss records after a crash between the two steps.
func TestTrimBeforeManifestIsCaught(t *testing.T) {
	s := shape(func(s *Shape) {
		s.LocalBytes, s.CrashIn, s.CrashShare, s.ProduceEvery = 0, "archive", 2, 40*time.Millisecond
	})
	cfg := Config{Shape: s, Archive: archive.Faults{TrimBeforeChecked: true}}
	clean := func(c *Config) { c.Archive = archive.Faults{} }
	t.Run("in the bucket", func(t *testing.T) { caught(t, 20, cfg, clean, archived) })
	t.Run("by readers", func(t *testing.T) {
		cfg := cfg
		cfg.Blind = []Rule{archived}
		caught(t, 60, cfg, clean, working, acked, rest)
	})
}

// The fault lets local retention ignore the archived end. Readers then miss records that were never
// uploaded.
func TestTrimBeforeArchivedIsCaught(t *testing.T) {
	s := shape(func(s *Shape) { s.LocalBytes, s.OutageEvery = 0, 2*time.Second })
	caught(t, 20, Config{Shape: s, Parts: partition.Fault{TrimBeforeArchived: true}},
		func(c *Config) { c.Parts = partition.Fault{} }, working, acked, sane)
}

// The fault commits acked records to the table before the bucket has them. If the data directory is
// lost then, the restored log assigns the same offsets to different records.
func TestTablePastBucketIsCaught(t *testing.T) {
	s := shape(func(s *Shape) { s.OutageEvery, s.RestoreEvery = 2*time.Second, 4*time.Second })
	cfg := Config{Shape: s, Commit: snapshot.Faults{CommitPastBucket: true}}
	clean := func(c *Config) { c.Commit = snapshot.Faults{} }
	t.Run("in the bucket", func(t *testing.T) { caught(t, 20, cfg, clean, past) })
	t.Run("after the restore", func(t *testing.T) {
		cfg := cfg
		cfg.Blind = []Rule{past}
		caught(t, 40, cfg, clean, rows)
	})
}

// The fault makes a restarted broker number its tail objects from 1 again, in the same series. The
// check of the bucket catches the changed objects. Without that check, a read replica misses them,
// because it waits for higher numbers.
func TestReusedTailSeriesIsCaught(t *testing.T) {
	s := shape(func(s *Shape) {
		s.Replica, s.CrashEvery, s.SegmentBytes, s.TailBytesMax = true, 3*time.Second, 64<<10, 64<<10
	})
	cfg := Config{Shape: s, Archive: archive.Faults{ReuseTailSeries: true}}
	clean := func(c *Config) { c.Archive = archive.Faults{} }
	t.Run("in the bucket", func(t *testing.T) { caught(t, 20, cfg, clean, reused) })
	t.Run("by a replica", func(t *testing.T) {
		cfg := cfg
		cfg.Blind = []Rule{reused, fencing}
		caught(t, 20, cfg, clean, follows)
	})
}

// The fault makes a broker report committed records as stored in the bucket. The broker that writes
// the table trusts the report, so the table gets ahead of the bucket.
func TestReportedEndPastBucketIsCaught(t *testing.T) {
	s := three(func(s *Shape) { s.OutageEvery, s.ProduceEvery = time.Second, 40*time.Millisecond })
	caught(t, 20, Config{Shape: s, Bucket: bucket.Fault{ReportCommitted: true}}, func(c *Config) { c.Bucket = bucket.Fault{} }, past, held)
}

// The fault makes a broker report the records of a tail object as stored while an earlier object is
// missing. The table then gets ahead of the bucket. Without that check, a restore lacks these
// records.
func TestTailConfirmedOutOfOrderIsCaught(t *testing.T) {
	s := shape(func(s *Shape) { s.ConcurrentTails, s.TailBytesMax, s.RestoreEvery = true, 2<<10, 3*time.Second })
	cfg := Config{Shape: s, Archive: archive.Faults{ConfirmOutOfOrder: true}}
	clean := func(c *Config) { c.Archive = archive.Faults{} }
	t.Run("in the bucket", func(t *testing.T) { caught(t, 20, cfg, clean, past, held) })
	t.Run("after the restore", func(t *testing.T) {
		cfg := cfg
		cfg.Blind = []Rule{past}
		caught(t, 40, cfg, clean, held, rows)
	})
}

// A merge is committed although another writer has replaced its files, so the table has their rows
// twice.
func TestStaleMergeIsCaught(t *testing.T) {
	s := shape(func(s *Shape) { s.Merges = true })
	caught(t, 20, Config{Shape: s, Commit: snapshot.Faults{CommitStaleMerge: true}}, func(c *Config) { c.Commit = snapshot.Faults{} }, rows)
}

// The table's owner commits a leader's answer to an earlier task, so the table has its rows twice.
func TestLateOutputIsCaught(t *testing.T) {
	s := three(func(s *Shape) { s.TableTasks = true })
	caught(t, 20, Config{Shape: s, Commit: snapshot.Faults{AcceptLateOutput: true}}, func(c *Config) { c.Commit = snapshot.Faults{} }, rows)
}
