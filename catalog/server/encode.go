package server

import (
	"encoding/json"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
)

// Most of a metadata file is its snapshots, and a committer adds one at a time. To encode all of
// them again, and to parse the result as a check, took most of the time of a commit. So the commits
// of committers copy the text of the snapshots that the last file had:
//
//	last file   { other fields, "snapshots": [ 1, 2, 3 ] }
//	                                           │  │  │
//	next file   { other fields, "snapshots": [ 1, 2, 3, 4 ] }
//
// The commits of engines take the library's way, and are checked by parsing.

// snapshotTexts has the JSON of each snapshot of a metadata file by its id, as parts of that file.
type snapshotTexts map[int64][]byte

// routine reports whether a change comes from this process, and does what committers do all the
// time: it adds one snapshot or removes some, moves branches, and sets properties.
func (c *tableChange) routine() bool {
	adds, removals := 0, 0
	for _, u := range c.Updates {
		switch u.Action() {
		case table.UpdateAddSnapshot:
			adds++
		case table.UpdateRemoveSnapshots:
			removals++
		case table.UpdateSetSnapshotRef, table.UpdateRemoveSnapshotRef, table.UpdateSetProperties:
		default:
			return false
		}
	}
	// A change that does both could give the id of one snapshot to another.
	return c.Allowed == nil && c.Accepted == nil && adds+removals == 1
}

// fieldsV2 is a metadata file of format version 2 without its snapshots (table specification,
// "Table Metadata Fields").
type fieldsV2 struct {
	LastSequenceNumber  int64                           `json:"last-sequence-number"`
	FormatVersion       int                             `json:"format-version"`
	UUID                uuid.UUID                       `json:"table-uuid"`
	Location            string                          `json:"location"`
	LastUpdatedMs       int64                           `json:"last-updated-ms"`
	LastColumnID        int                             `json:"last-column-id"`
	Schemas             []*iceberg.Schema               `json:"schemas"`
	CurrentSchemaID     int                             `json:"current-schema-id"`
	Specs               []iceberg.PartitionSpec         `json:"partition-specs"`
	DefaultSpecID       int                             `json:"default-spec-id"`
	LastPartitionID     *int                            `json:"last-partition-id,omitempty"`
	Properties          iceberg.Properties              `json:"properties,omitempty"`
	CurrentSnapshotID   *int64                          `json:"current-snapshot-id,omitempty"`
	SnapshotLog         []table.SnapshotLogEntry        `json:"snapshot-log,omitempty"`
	MetadataLog         []table.MetadataLogEntry        `json:"metadata-log,omitempty"`
	SortOrders          []table.SortOrder               `json:"sort-orders"`
	DefaultSortOrderID  int                             `json:"default-sort-order-id"`
	Refs                map[string]table.SnapshotRef    `json:"refs,omitempty"`
	Statistics          []table.StatisticsFile          `json:"statistics,omitempty"`
	PartitionStatistics []table.PartitionStatisticsFile `json:"partition-statistics,omitempty"`
}

// encodeV2 returns the metadata file of a table of format version 2, and where it has each
// snapshot. It copies the snapshots that known has, which may be nil.
func encodeV2(m table.Metadata, known snapshotTexts) ([]byte, snapshotTexts, error) {
	fields := fieldsV2{
		LastSequenceNumber: m.LastSequenceNumber(), FormatVersion: m.Version(), UUID: m.TableUUID(), Location: m.Location(),
		LastUpdatedMs: m.LastUpdatedMillis(), LastColumnID: m.LastColumnID(), Schemas: m.Schemas(), CurrentSchemaID: m.CurrentSchema().ID,
		Specs: m.PartitionSpecs(), DefaultSpecID: m.DefaultPartitionSpec(), LastPartitionID: m.LastPartitionSpecID(), Properties: m.Properties(),
		SnapshotLog: slices.Collect(m.SnapshotLogs()), MetadataLog: slices.Collect(m.PreviousFiles()),
		SortOrders: m.SortOrders(), DefaultSortOrderID: m.DefaultSortOrder(), Refs: maps.Collect(m.Refs()),
		Statistics: slices.Collect(m.Statistics()), PartitionStatistics: slices.Collect(m.PartitionStatistics()),
	}
	if current := m.CurrentSnapshot(); current != nil {
		fields.CurrentSnapshotID = &current.SnapshotID
	}
	head, err := json.Marshal(fields)
	snapshots := m.Snapshots()
	if err != nil || len(snapshots) == 0 {
		return head, nil, err
	}
	const before, after = `,"snapshots":[`, `]}`
	texts, size := make([][]byte, len(snapshots)), len(head)+len(before)+len(after)
	for i, s := range snapshots {
		if texts[i] = known[s.SnapshotID]; texts[i] == nil {
			if texts[i], err = json.Marshal(s); err != nil {
				return nil, nil, err
			}
		}
		size += len(texts[i]) + len(",")
	}
	// raw has room for everything, so it never moves, and its parts keep no older file in memory.
	raw := append(append(make([]byte, 0, size), head[:len(head)-len("}")]...), before...)
	next := make(snapshotTexts, len(snapshots))
	for i, text := range texts {
		if i > 0 {
			raw = append(raw, ',')
		}
		raw = append(raw, text...)
		next[snapshots[i].SnapshotID] = raw[len(raw)-len(text):]
	}
	return append(raw, after...), next, nil
}
