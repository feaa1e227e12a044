package server

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
)

// checkHistory refuses metadata in which a snapshot is its own ancestor. Engines follow parents
// without a limit. A writer can also overwrite the metadata file, so a table that has such a
// snapshot in before can still be changed and repaired. before is nil for a new table.
func checkHistory(before, after table.Metadata) error {
	id, found := cycleOf(after)
	if found && before != nil {
		_, earlier := cycleOf(before)
		found = !earlier
	}
	if found {
		return fmt.Errorf("%w: snapshot %d would be its own ancestor: correct its parent-snapshot-id", catalog.ErrInvalid, id)
	}
	return nil
}

// cycleOf returns a snapshot that is its own ancestor. It visits each snapshot once.
func cycleOf(m table.Metadata) (id int64, found bool) {
	parents := map[int64]int64{}
	for _, s := range m.Snapshots() {
		if s.ParentSnapshotID != nil {
			parents[s.SnapshotID] = *s.ParentSnapshotID
		}
	}
	reachedFrom := map[int64]int64{}
	for start := range parents {
		for id, more := start, true; more; id, more = parents[id] {
			if from, seen := reachedFrom[id]; seen && from == start {
				return id, true
			} else if seen {
				break // an earlier walk went on from here, and found its end
			}
			reachedFrom[id] = start
		}
	}
	return 0, false
}

// limitTimes dates the new snapshots of a client at nowMs at the latest. No snapshot can be much
// older than the one before, and DuckDB ignores those that are younger than its query. So one fast
// clock would hide all later rows of a topic.
func limitTimes(updates []table.Update, nowMs int64) {
	for _, u := range updates {
		if s := addedSnapshot(u); s != nil {
			s.TimestampMs = min(s.TimestampMs, nowMs)
		}
	}
}

// markSummaries gives the new snapshots of a client catalog.SummaryEngine, and removes the broker's
// other keys. With these, a snapshot would pass for a commit of the broker.
func markSummaries(updates []table.Update) {
	for _, u := range updates {
		s := addedSnapshot(u)
		if s == nil {
			continue
		}
		if s.Summary == nil {
			s.Summary = &table.Summary{Operation: table.OpOverwrite}
		}
		kept := map[string]string{catalog.SummaryEngine: "true"}
		for key, value := range s.Summary.Properties {
			if !strings.HasPrefix(key, reservedPrefix) {
				kept[key] = value
			}
		}
		s.Summary.Properties = kept
	}
}

// addedSnapshot returns the snapshot that a client's update adds, or nil.
func addedSnapshot(u table.Update) *table.Snapshot {
	return fieldOf[table.Snapshot](u, table.UpdateAddSnapshot, "Snapshot")
}

// fieldOf returns a field of an update, or nil if the update has another action.
func fieldOf[T any](u table.Update, action, name string) *T {
	if u.Action() != action {
		return nil
	}
	// The library does not export the type of the update.
	s, _ := reflect.ValueOf(u).Elem().FieldByName(name).Interface().(*T)
	return s
}
