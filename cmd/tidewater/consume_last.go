package main

import (
	"fmt"
	"maps"
	"slices"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
)

// lastRecordsMax limits a negative --offset, because the search keeps the offset of each record.
const lastRecordsMax = 1_000_000

// findLastRecords returns where the last -f.offset records of each selected partition begin.
// Markers, aborted records and compaction leave gaps, so it reads backward in growing steps.
func findLastRecords(c *cobra.Command, topic string, f consumeFlags) (map[int32]kgo.Offset, error) {
	k, err := client(c, append(f.readOptions(), kgo.MetadataMinAge(leaderPause))...)
	if err != nil {
		return nil, err
	}
	defer k.Close()
	f.follow = false
	all, err := endsOf(c.Context(), k, topic, f)
	if err != nil {
		return nil, err
	}
	firsts, open := maps.Clone(all.starts), all.ends
	for back := -2 * f.offset; len(open) > 0; back *= 8 {
		step, from := &stopOffsets{next: map[int32]int64{}, ends: open}, map[int32]kgo.Offset{}
		for p, end := range open {
			step.next[p], firsts[p] = end, max(end-back, all.starts[p])
			from[p] = kgo.NewOffset().At(firsts[p])
		}
		k.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: from})
		last := map[int32][]int64{}
		for !step.done() {
			fetches := k.PollFetches(c.Context())
			if err := fetches.Err(); err != nil {
				return nil, fmt.Errorf("find the last records: %w", err)
			}
			for r := range fetches.RecordsAll() {
				if !step.past(r) && !r.Attrs.IsControl() {
					offsets := append(last[r.Partition], r.Offset)
					last[r.Partition] = offsets[max(len(offsets)+int(f.offset), 0):]
				}
			}
			fetches.EachPartition(step.saw)
		}
		k.RemoveConsumePartitions(map[string][]int32{topic: slices.Collect(maps.Keys(from))})
		for p := range from {
			if len(last[p]) == int(-f.offset) {
				firsts[p] = last[p][0]
			} else if firsts[p] > all.starts[p] {
				continue
			}
			delete(open, p)
		}
	}
	out := map[int32]kgo.Offset{}
	for p, offset := range firsts {
		out[p] = kgo.NewOffset().At(offset)
	}
	return out, nil
}
