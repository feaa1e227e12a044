package datadir

import (
	"fmt"
	"math"
	"path"
	"strings"
	"testing"

	"tidewater/internal/record"
)

// A folder has the whole name of its topic if that fits. Longer names are cut.
func TestPartitionFolderFitsAFileSystem(t *testing.T) {
	for _, partition := range []int32{0, 10, math.MaxInt32} {
		id := record.PartitionID{Topic: record.TopicID{1}, Partition: partition}
		for length := 1; length <= 249; length++ {
			topic := strings.Repeat("t", length)
			whole, got := fmt.Sprintf("%s-%d~%s", topic, partition, id.Topic), path.Base(PartitionFolder(topic, id))
			if len(got) > 255 || len(whole) <= 255 && got != whole || !strings.HasSuffix(whole, got) {
				t.Fatalf("%d characters, partition %d: %s", length, partition, got)
			}
		}
	}
}
