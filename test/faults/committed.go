package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/loop"
)

// settled waits until the last stable offset of every partition has reached its high watermark, and
// returns the high watermarks. The topic must have no more writers.
func (c *clients) settled(ctx context.Context, topic string, partitions int) ([]int64, error) {
	k, err := c.client()
	if err != nil {
		return nil, err
	}
	defer k.Close()
	admin := kadm.NewClient(k)
	for {
		all, err := admin.ListEndOffsets(ctx, topic)
		stable, stableErr := admin.ListCommittedOffsets(ctx, topic)
		ends, open := make([]int64, partitions), ""
		for p := range ends {
			end, _ := all.Lookup(topic, int32(p))
			to, _ := stable.Lookup(topic, int32(p))
			if ends[p] = end.Offset; to.Offset < end.Offset {
				open += fmt.Sprintf(" partition %d is at offset %d of %d;", p, to.Offset, end.Offset)
			}
		}
		if err = errors.Join(err, stableErr, all.Error(), stable.Error()); err == nil && open == "" {
			return ends, nil
		}
		if loop.Sleep(ctx, 200*time.Millisecond) != nil {
			return nil, errors.Join(fmt.Errorf("%s:%s", topic, open), err, ctx.Err())
		}
	}
}

// committed returns the committed records of each partition of a topic, up to the given ends.
func (c *clients) committed(ctx context.Context, topic string, ends []int64) ([][]entry, error) {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	logs, next, left := make([][]entry, len(ends)), make([]int64, len(ends)), len(ends)
	for _, end := range ends {
		if end == 0 {
			left--
		}
	}
	if left == 0 {
		return logs, nil
	}
	// Each log ends with a transaction marker. The reader keeps control records, or it could not tell
	// that it has reached the end.
	err := c.follow(ctx, "audit", topic, len(ends), func(r *kgo.Record) {
		if !r.Attrs.IsControl() {
			logs[r.Partition] = append(logs[r.Partition], entry{r.Offset, keyOf(r.Value)})
		}
		if next[r.Partition] = r.Offset + 1; next[r.Partition] == ends[r.Partition] {
			if left--; left == 0 {
				stop()
			}
		}
	}, kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.KeepControlRecords())
	if err == nil && left > 0 {
		err = fmt.Errorf("%s was read up to %v of %v: %w", topic, next, ends, ctx.Err())
	}
	return logs, err
}
