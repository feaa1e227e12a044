package server

import (
	"fmt"
	"maps"

	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
)

// Iceberg's library copies what it returns, so its work grows with products of counts. For example,
// each load copies a snapshot's summary once for each tag on that snapshot.

// summaryEntriesMax limits a client's snapshot. Engines write about 25 entries, and on request one
// for each changed partition.
const summaryEntriesMax = 2000

// countLimits apply to the result of a client's commit.
var countLimits = []struct {
	what  string
	most  int
	count func(table.Metadata) int
}{
	{"properties", 10_000, func(m table.Metadata) int { return len(m.Properties()) }},
	{"tags and branches", 10_000, func(m table.Metadata) int { return len(maps.Collect(m.Refs())) }},
	{"summary entries in the snapshots of its tags and branches", 300_000, taggedSummaryEntries},
	{"schemas", 2000, func(m table.Metadata) int { return len(m.Schemas()) }},
	{"partition specs", 500, func(m table.Metadata) int { return len(m.PartitionSpecs()) }},
	{"sort orders", 500, func(m table.Metadata) int { return len(m.SortOrders()) }},
}

// taggedSummaryEntries counts a snapshot's summary once for each of its tags and branches.
func taggedSummaryEntries(m table.Metadata) (n int) {
	refs, all := map[int64]int{}, 0
	for name, ref := range m.Refs() {
		if name != table.MainBranch { // an append must not fail for the size of its summary
			refs[ref.SnapshotID]++
			all++
		}
	}
	if all <= 100 {
		return 0 // too few to reach the limit, and Snapshots copies all snapshots
	}
	for _, s := range m.Snapshots() {
		if s.Summary != nil {
			n += refs[s.SnapshotID] * len(s.Summary.Properties)
		}
	}
	return n
}

// checkCounts refuses a commit that raises a count above its limit. before is nil for a new table.
func checkCounts(before, after table.Metadata) error {
	for _, l := range countLimits {
		if n := l.count(after); n > l.most && (before == nil || n > l.count(before)) {
			return fmt.Errorf("%w: the table would have %d %s, and %d are the limit: remove unused ones", catalog.ErrInvalid, n, l.what, l.most)
		}
	}
	return nil
}

// checkUpdates refuses updates that would take too long to apply, and snapshots with long texts.
func (c *tableChange) checkUpdates() error {
	if len(c.Updates) > updatesMax {
		return fmt.Errorf("%w: the commit has %d updates, and %d are the limit: split it", catalog.ErrInvalid, len(c.Updates), updatesMax)
	}
	if c.Accepted == nil {
		return nil
	}
	for _, u := range c.Updates {
		s := addedSnapshot(u)
		if s == nil {
			continue
		}
		if err := checkSnapshotTexts(s); err != nil {
			return err
		}
		n := len(s.ManifestLocations) // format version 1
		if s.Summary != nil {
			n += len(s.Summary.Properties)
		}
		if n > summaryEntriesMax {
			return fmt.Errorf("%w: snapshot %d has %d summary entries and inline manifests, and %d are the limit: lower write.summary.partition-limit",
				catalog.ErrInvalid, s.SnapshotID, n, summaryEntriesMax)
		}
	}
	return nil
}
