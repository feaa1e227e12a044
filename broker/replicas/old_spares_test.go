package replicas

import (
	"testing"

	"tidewater/internal/record"
)

// A user stalled FreeSpace, and wrote segments that were uploaded at once. They counted for nobody,
// so the disk got full.
func TestNewSparesCountForTheirWriters(t *testing.T) {
	calm, growing, created := record.PartitionID{Partition: 1}, record.PartitionID{Partition: 2}, record.PartitionID{Partition: 3}
	var old oldSpares
	for i, step := range []struct{ spare, want int64 }{{100, 1}, {150, 51}, {20, 1}, {100, 81}} {
		replicas := map[record.PartitionID]replicaBytes{calm: {1, 1000}, growing: {1, step.spare}, created: {1, int64(i)}}
		if i == 0 {
			delete(replicas, created)
		}
		counted, next := old.count(replicas)
		if old = next; counted[calm] != 1 || counted[growing] != step.want || i > 0 && counted[created] != 1+int64(i) {
			t.Errorf("step %d: counted %v, want %d for the growing replica", i, counted, step.want)
		}
	}
}
