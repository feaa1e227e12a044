package coordinatorhost

import (
	"cmp"
	"slices"
	"time"

	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// lagSums adds up one measurement of all groups. Its work grows with the committed offsets and with
// the partitions, but not with their product: many groups may read one partition of a wide topic.
type lagSums struct {
	starts, ends map[record.PartitionID]record.Offset // lack the partitions whose bounds are unknown
	now          time.Time
	// committed has the partitions with an offset, of the groups whose other partitions count, too.
	committed map[record.TopicID]map[groupTopic][]int32

	found map[groupTopic]groupLag
	marks topLags
}

func newLagSums(starts, ends map[record.PartitionID]record.Offset, now time.Time) *lagSums {
	return &lagSums{starts: starts, ends: ends, now: now, committed: map[record.TopicID]map[groupTopic][]int32{}, found: map[groupTopic]groupLag{}}
}

func (s *lagSums) sample(at groupTopic, id record.PartitionID, committed record.Offset) lagSample {
	return lagSample{of: groupPartition{at, id.Partition}, at: s.now, committed: committed, start: s.starts[id], end: s.ends[id]}
}

// add counts a committed offset.
func (s *lagSums) add(at groupTopic, id record.PartitionID, committed record.Offset, wholeTopic bool) {
	if wholeTopic {
		if s.committed[id.Topic] == nil {
			s.committed[id.Topic] = map[groupTopic][]int32{}
		}
		s.committed[id.Topic][at] = append(s.committed[id.Topic][at], id.Partition)
	}
	if _, known := s.ends[id]; known {
		lag, m := s.found[at], s.sample(at, id, committed)
		s.found[at] = groupLag{at, lag.sum + m.records(), max(lag.most, m.records())}
		s.marks.add(m)
	}
}

// addUncommitted counts the partitions without an offset. Call it once, after all calls of add.
func (s *lagSums) addUncommitted() {
	sizes, totals := map[record.PartitionID]record.Offset{}, map[record.TopicID]record.Offset{}
	logs := map[record.TopicID][]record.PartitionID{}
	for id, start := range s.starts { // sorted below
		if size := logio.Lag(start, s.ends[id], -1); size > 0 {
			sizes[id], logs[id.Topic] = size, append(logs[id.Topic], id)
			totals[id.Topic] += size
		}
	}
	for topic, ids := range logs { // order does not matter
		slices.SortFunc(ids, func(a, b record.PartitionID) int {
			return cmp.Or(cmp.Compare(sizes[b], sizes[a]), cmp.Compare(a.Partition, b.Partition))
		})
		for at, committed := range s.committed[topic] {
			slices.Sort(committed)
			committed = slices.Compact(committed) // several groups can have one label
			lag := groupLag{at, s.found[at].sum + totals[topic], s.found[at].most}
			for _, n := range committed {
				lag.sum -= sizes[record.PartitionID{Topic: topic, Partition: n}]
			}
			// Only the largest logs can have the highest lag, or be followed.
			for _, id := range ids[:min(len(ids), len(committed)+followedPerGroupMax)] {
				if _, has := slices.BinarySearch(committed, id.Partition); !has {
					lag.most = max(lag.most, sizes[id])
					s.marks.add(s.sample(at, id, -1))
				}
			}
			s.found[at] = lag
		}
	}
}
