package sim

import (
	"testing"
	"time"

	"tidewater/broker/coordinator/group"
	"tidewater/broker/coordinator/share"
	"tidewater/broker/coordinator/txn"
	"tidewater/broker/coordinatorhost"
	"tidewater/broker/log/partition"
	"tidewater/internal/cleaner"
	"tidewater/tiering/compact"
)

// transacting returns a fault-free shape with three brokers and transactions, modified by change.
func transacting(change func(*Shape)) *Shape {
	return three(func(s *Shape) {
		s.Transactions, s.Partitions, s.Idle, s.ProduceEvery, s.SegmentBytes = 3, 2, 0, 50*time.Millisecond, 16<<10
		change(s)
	})
}

// Each case disables one safeguard of transactions, share groups or compaction. The checks on what
// consumers and producers observe must catch it.
func TestPlantedTransactionFaults(t *testing.T) {
	moves := func(s *Shape) { s.TransferEvery, s.PartitionEvery = 300*time.Millisecond, 700*time.Millisecond }
	for _, c := range []struct {
		name  string
		cfg   Config
		rules []Rule
	}{
		// A marker is written before the decision is durable, and the next coordinator decides
		// differently.
		{"marker before the decision", Config{Shape: transacting(moves), Txns: txn.Fault{MarkEarly: true}}, []Rule{torn, abortedRead, lost, rest}},
		// read_committed consumers read past an open transaction.
		{"last stable offset ahead", Config{Shape: transacting(func(*Shape) {}), Parts: partition.Fault{StableAhead: true}}, []Rule{stable}},
		{"last stable offset ahead, seen by readers", Config{
			Shape: transacting(func(*Shape) {}), Parts: partition.Fault{StableAhead: true}, Blind: []Rule{stable},
		}, []Rule{abortedRead, rows}},
		// A fenced producer keeps working after another one took over its transactional id.
		{"fenced epoch served", Config{
			Shape: transacting(func(s *Shape) { s.FenceEvery = 500 * time.Millisecond }), Txns: txn.Fault{ServeFenced: true},
		}, []Rule{fencing, abortedRead, torn}},
		{"newest value of a key compacted away",
			Config{Shape: transacting(func(*Shape) {}), Parts: partition.Fault{Compact: cleaner.Fault{DropNewest: true}}}, []Rule{lost}},
		// Without the abort marker, consumers also skip the producer's later transactions.
		{"abort marker compacted away", Config{Shape: transacting(func(*Shape) {}), Parts: partition.Fault{Compact: cleaner.Fault{DropMarkers: true}}},
			[]Rule{lost, rest}},
		// A partition that had no leader when the transaction ended never gets its marker.
		// If that is an abort, the next commit makes the aborted records visible.
		{"no marker for a partition without a leader", Config{Shape: transacting(moves), Markers: coordinatorhost.Fault{SkipUnled: true}},
			[]Rule{torn, abortedRead, lost, rest}},
		// The copier resumes after records whose copies were aborted.
		{"offsets of an aborted transaction count", Config{Shape: transacting((*Shape).copy), Groups: group.Fault{CountAborted: true}}, []Rule{lost}},
		// The partition's next leader does not know about acknowledgements that were already
		// confirmed.
		{"acknowledgements answered before they are kept", Config{Shape: transacting(func(s *Shape) {
			moves(s)
			s.share()
		}), Shares: share.Fault{AnswerUnkept: true}}, []Rule{again, lost}},
		// The next leader skips records that members acquired but never acknowledged.
		{"acquired records kept as acknowledged", Config{Shape: transacting(func(s *Shape) {
			moves(s)
			s.share()
		}), Shares: share.Fault{KeepAhead: true}}, []Rule{lost}},
		// A pass leaves old values in the bucket's older segments, and their tombstones go later.
		{"old values stay in the bucket", Config{Shape: transacting(func(s *Shape) { s.TieredRegister = true }), Tiered: compact.Fault{SkipOld: true}},
			[]Rule{revived}},
		{"tombstone compacted away at once", Config{Shape: transacting(moves), Parts: partition.Fault{Compact: cleaner.Fault{DropTombstones: true}}},
			[]Rule{revived}},
	} {
		t.Run(c.name, func(t *testing.T) {
			if *seedFlag != 0 {
				t.Skip("-seed selects a single history")
			}
			caught(t, seedsMax, c.cfg, func(cfg *Config) {
				cfg.Parts, cfg.Txns, cfg.Groups, cfg.Shares, cfg.Markers = partition.Fault{}, txn.Fault{}, group.Fault{}, share.Fault{}, coordinatorhost.Fault{}
				cfg.Tiered = compact.Fault{}
			}, c.rules...)
		})
	}
}
