package archive_test

import (
	"context"
	"testing"
	"time"

	"tidewater/internal/record"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
)

// A topic is deleted after the housekeeper has stored the metadata, and before it captures the cut.
// The restore point names metadata with that topic, so it must have the topic's log, too. It must
// not have the records that delete the topic's offsets.
func TestPointHasTheLogOfATopicThatIsBeingDeleted(t *testing.T) {
	w := newWorld(t)
	now, state, deleting := w.now(), "topic", false
	offsets, offsetsEnd := record.PartitionID{Topic: record.TopicID{0xee}}, record.Offset(5)
	k := archive.NewHousekeeper(archive.HousekeeperConfig{
		Store: w.store, Layout: w.dir.Layout, Window: time.Hour, Now: func() time.Time { return now },
		Leading: func() (record.LeaderEpoch, bool) { return 1, true },
		State:   func() (archive.ClusterState, error) { return archive.ClusterState{Blob: []byte(state)}, nil },
		Start:   func(record.PartitionID) record.Offset { return 0 },
		Live:    func() []manifest.Series { return nil },
		Ends: func(_ context.Context, c manifest.Class) ([]manifest.CutEnd, error) {
			if deleting {
				state, offsetsEnd = "no topic", 6
			}
			if c == manifest.ClassGroups {
				return []manifest.CutEnd{{Topic: "__consumer_offsets", Partition: offsets, End: offsetsEnd}}, nil
			}
			if deleting || c != manifest.ClassData {
				return nil, nil
			}
			return []manifest.CutEnd{{Topic: "t", Partition: w.dir.ID, End: 10}}, nil
		},
	})
	for run, want := range [][2]record.Offset{{10, 5}, {10, 5}, {0, 6}} {
		now, deleting = now.Add(time.Second), run > 0
		w.must(k.RunOnce(t.Context()))
		p, err := manifest.PointAt(t.Context(), w.mem, w.dir.Layout, now.UnixMilli())
		if w.must(err); p.Spans()[w.dir.ID].End != want[0] || p.Spans()[offsets].End != want[1] {
			t.Errorf("run %d: the point of metadata %d has %v, want the ends %d", run, p.Metadata, p.Logs, want)
		}
	}
}
