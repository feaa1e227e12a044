package restore

import (
	"reflect"
	"testing"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// Shows that all forks between two incarnations count, also if one does not descend from the other,
// and that a missing or damaged fork returns no answer instead of a wrong one.
func TestSharedLogsFollowAllForks(t *testing.T) {
	store, l, topic := objstore.NewMem(time.Now), manifest.Layout{}, record.TopicID{1}
	log := func(partition int32, end record.Offset, open map[int64]record.Offset) ForkPartition {
		return ForkPartition{TopicID: topic.String(), Partition: partition, Start: 2, End: end, Open: open}
	}
	for incarnation, f := range map[uint32]Fork{
		2: {Source: 1, AtMs: 20, RestoredMs: 21, Partitions: []ForkPartition{log(0, 9, map[int64]record.Offset{7: 4})}},
		3: {Source: 1, AtMs: 30, RestoredMs: 31, Partitions: []ForkPartition{log(0, 10, map[int64]record.Offset{7: 8, 8: 1})}},
		5: {Source: 3, AtMs: 50, RestoredMs: 51, Partitions: []ForkPartition{log(0, 20, nil), log(1, 5, nil)}},
		7: {Source: 6},
		8: {Source: 8},
	} {
		if err := f.Save(t.Context(), store, l.At(incarnation)); err != nil {
			t.Fatal(err)
		}
	}
	if err := store.Put(t.Context(), forkKey(l.At(9)), []byte("{")); err != nil {
		t.Fatal(err)
	}
	pasts := []PastFork{{1, 30, 31}, {3, 50, 51}}
	type logs = map[record.PartitionID]CommonPrefix
	first, second := record.PartitionID{Topic: topic}, record.PartitionID{Topic: topic, Partition: 1}
	for _, test := range []struct {
		newer, older uint32
		want         logs
	}{
		{5, 3, logs{first: {End: 20, Base: 3, Pasts: pasts[1:]}, second: {End: 5, Base: 3, Pasts: pasts[1:]}}},
		{5, 1, logs{first: {End: 10, Uncommitted: []record.Offset{8}, Base: 1, Pasts: pasts}}},
		{5, 2, logs{first: {End: 4, Uncommitted: []record.Offset{8}, Base: 1, Pasts: pasts}}},
		{7, 6, logs{}},
		{7, 5, nil},
		{8, 7, nil},
		{9, 8, nil},
	} {
		if got, err := SharedLogs(t.Context(), store, l.At(test.newer), test.older); err != nil || !reflect.DeepEqual(got, test.want) {
			t.Errorf("incarnations %d and %d share %v, error %v; want %v", test.newer, test.older, got, err, test.want)
		}
	}
}
