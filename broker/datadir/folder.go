package datadir

import (
	"fmt"

	"tidewater/internal/record"
)

// nameBytesMax is the longest name of a file that file systems accept.
const nameBytesMax = 255

// PartitionFolder returns the folder of a replica in its data directory:
// partitions/<topic>-<partition>~<topic id>. The topic's name is only for people, and is cut if the
// whole would be too long for a file system. The id and the number identify the partition.
func PartitionFolder(topic string, id record.PartitionID) string {
	suffix := fmt.Sprintf("-%d~%s", id.Partition, id.Topic)
	return PartitionsDir + "/" + topic[:min(len(topic), nameBytesMax-len(suffix))] + suffix
}
