package replicas

import (
	"testing"

	"tidewater/internal/record"
)

// A user stalled FreeSpace, and wrote segments that were uploaded at once. They counted for nobody,
// so the disk got full.
func TestNewSparesCountForTheirWriters(t *testing.T) {
	var old oldSpares
	for _, step := range []struct {
		name                  string
		required, spare, want int64
	}{
		{"the disk is nearly full", 0, 100, 0}, {"new spares", 0, 150, 50}, {"a copy pins all", 150, 0, 150}, {"the copy has ended", 0, 150, 50},
		{"most are freed", 0, 20, 0}, {"further spares", 5, 100, 85},
	} {
		counted, next := old.count(map[record.PartitionID]replicaBytes{{}: {step.required, step.spare}})
		if old = next; counted[record.PartitionID{}] != step.want {
			t.Errorf("%s: counted %v, want %d", step.name, counted, step.want)
		}
	}
}
