package restore

import (
	"maps"
	"slices"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// tailTrace is what a restore keeps of a partition's extents after it has restored the log.
type tailTrace struct {
	found bool // there was an extent
	// node and epoch are those of the newest leader.
	node  int32
	epoch record.LeaderEpoch
	// until is when the newest extent was made whose acked records the log has. lacks reports that
	// another extent names records that the bucket lacks.
	until int64
	lacks bool
}

func (l *tailLog) trace(p *Partition) (t tailTrace) {
	for i := range l.extents {
		x := &l.extents[i]
		o := &l.tails.objects[x.object]
		if i == 0 {
			t.found, t.node, t.epoch = true, o.series.Node, x.Epoch
		}
		if x.HighWatermark <= max(p.End, p.newest) {
			t.until = max(t.until, o.created)
		} else {
			t.lacks = true
		}
	}
	return t
}

// date sets Partition.Until of all logs. traces are those of plan.Partitions, in the same order.
func (plan *Plan) date(t *tails, traces []tailTrace) {
	// An idle partition has no new extents. It had no new records as long as all brokers uploaded.
	all := int64(0)
	if len(t.wrote) > 0 {
		all = slices.Min(slices.Collect(maps.Values(t.wrote)))
	}
	reached := map[record.PartitionID]bool{}
	if plan.Cut != nil {
		for _, e := range plan.Cut.Ends {
			reached[e.Partition] = true
		}
	}
	for i := range plan.Partitions {
		p := &plan.Partitions[i]
		p.Until = traces[i].until
		if (traces[i].found || reached[p.Dir.ID]) && !traces[i].lacks {
			p.Until = max(p.Until, all)
		}
	}
}

// CompactionHorizon says which records compaction in the bucket may have used: those that are below
// the offset End and were written before the time At, in ms since the Unix epoch. Both are 0 for a
// log that was not compacted.
type CompactionHorizon struct {
	End record.Offset
	At  int64
}

// compacted returns what compaction may have used of a log.
func compacted(m *manifest.Manifest) (c CompactionHorizon) {
	for _, e := range m.Entries {
		if at, ok := manifest.CompactedAt(e.Key); ok {
			c = CompactionHorizon{m.End, max(c.At, at.UnixMilli())}
		}
	}
	// The compacted segments are in pages, or were merged since. So their time is not known.
	if c.End == 0 && m.Compaction.CleanTo > 0 {
		c = CompactionHorizon{m.Compaction.CleanTo, m.Created}
	}
	return c
}

// LacksProducers reports whether the log's producer state is built without its deleted records.
func (p *Partition) LacksProducers() bool { return len(p.Snapshot) == 0 && p.SnapshotAt > 0 }
