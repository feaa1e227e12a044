package datadir

import (
	"fmt"
	"strconv"
	"strings"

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

// ParsePartitionFolder parses the last element of a PartitionFolder. cut says that topic may be
// only the start of the name. ok is false for the name of any other file.
func ParsePartitionFolder(name string) (topic string, id record.PartitionID, cut, ok bool) {
	rest, topicID, _ := strings.Cut(name, "~")
	dash := strings.LastIndexByte(rest, '-')
	number, err := strconv.ParseInt(rest[dash+1:], 10, 32)
	if dash < 1 || err != nil {
		return "", id, false, false
	}
	id.Partition = int32(number)
	id.Topic, err = record.ParseTopicID(topicID)
	return rest[:dash], id, len(name) == nameBytesMax, err == nil
}

// PartitionOfFolder returns the partition of a folder in PartitionsDir, and false if name is not
// the name of such a folder.
func PartitionOfFolder(name string) (record.PartitionID, bool) {
	partition, text, _ := strings.Cut(name, "~")
	topic, err := record.ParseTopicID(text)
	number, bad := strconv.ParseInt(partition[strings.LastIndex(partition, "-")+1:], 10, 32)
	return record.PartitionID{Topic: topic, Partition: int32(number)}, err == nil && bad == nil
}
