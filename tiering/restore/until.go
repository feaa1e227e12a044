package restore

import (
	"maps"
	"slices"

	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// date sets Partition.Until of all logs. extents are those of plan.Partitions, in the same order.
func (plan *Plan) date(t *tails, extents [][]extent) {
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
		idle := len(extents[i]) > 0 || reached[p.Dir.ID]
		for n := range extents[i] {
			if x := &extents[i][n]; x.HighWatermark <= max(p.End, p.newest) {
				p.Until = max(p.Until, x.created)
			} else {
				idle = false // its leader had records that the bucket lacks
			}
		}
		if idle {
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
