package history

import (
	"testing"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// A second plan reuses no copy of a file if other rows of it have to be left out now.
func TestLayerKeyCoversWhatIsLeftOut(t *testing.T) {
	keys := map[string]bool{}
	for _, l := range []*layer{
		{}, {cut: map[int32]record.Offset{0: 5}}, {cut: map[int32]record.Offset{0: 4}}, {starts: map[int32]record.Offset{0: 5}},
		{aborted: snapshot.RowSpans{0: {{From: 1, To: 2}}}},
	} {
		if l.seal(); keys[l.key] {
			t.Errorf("%+v has the key of another layer", l)
		}
		keys[l.key] = true
	}
}

// A user moves main back and forth between two snapshots, which may be large. A walk holds each of
// them once.
func TestStepsShareTheirSnapshots(t *testing.T) {
	var log []icetable.SnapshotLogEntry
	for i := range int64(11) {
		log = append(log, icetable.SnapshotLogEntry{SnapshotID: 1 + i%2, TimestampMs: i})
	}
	all, copies := newTable(t).Indexed(), map[*icetable.Snapshot]bool{}
	for s := range stepsOf(all, all.Meta.SnapshotByID(1), log) {
		copies[s.to] = true
	}
	if len(copies) != 2 {
		t.Errorf("the steps hold %d snapshots, want 2", len(copies))
	}
}
