package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"
)

// auditReaders is how many partitions of a topic an audit reads at once.
const auditReaders = 6

// audit reads every partition of the ledger's topic from start to end and checks it with
// ledger.audit. It returns the keys that it read, by partition and offset.
func (c *clients) audit(ctx context.Context, l *ledger) ([][]key, error) {
	return c.auditRest(ctx, l, make([][]key, len(l.partitions)))
}

// auditRest is audit for a caller that has read the beginning of each partition into logs.
func (c *clients) auditRest(ctx context.Context, l *ledger, logs [][]key) ([][]key, error) {
	k, err := c.client()
	if err != nil {
		return nil, err
	}
	// After the last fault, leaderships move back. A new leader has no end offset for a moment.
	var ends kadm.ListedOffsets
	for try := 0; try == 0 || try < 50 && kerr.IsRetriable(err); try++ {
		time.Sleep(time.Duration(min(try, 1)) * 200 * time.Millisecond)
		if ends, err = kadm.NewClient(k).ListEndOffsets(ctx, l.topic); err == nil {
			err = ends.Error()
		}
	}
	k.Close()
	if err != nil {
		return nil, fmt.Errorf("list end offsets: %w", err)
	}
	var readers errgroup.Group
	readers.SetLimit(auditReaders)
	for p := range logs {
		readers.Go(func() (err error) {
			o, _ := ends.Lookup(l.topic, int32(p))
			if logs[p], err = c.readOn(ctx, l.topic, int32(p), logs[p], o.Offset); err != nil {
				return fmt.Errorf("read partition %d up to %d: %w", p, o.Offset, err)
			}
			l.audit(p, logs[p])
			return nil
		})
	}
	return logs, readers.Wait()
}

// readOn appends the records after log to it, at least up to end. With an error, it returns what it
// has read so far.
func (c *clients) readOn(ctx context.Context, topic string, partition int32, log []key, end int64) ([]key, error) {
	k, err := c.client(kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{topic: {partition: kgo.NewOffset().At(int64(len(log)))}}),
		kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.FetchMaxWait(500*time.Millisecond))
	if err != nil {
		return log, err
	}
	defer k.Close()
	for int64(len(log)) < end {
		fetches := k.PollFetches(ctx)
		if ctx.Err() != nil {
			return log, fmt.Errorf("read %d of %d records: %w", len(log), end, ctx.Err())
		}
		var failed error
		fetches.EachError(func(_ string, _ int32, err error) {
			if errors.Is(err, kerr.OffsetOutOfRange) {
				failed = err
			}
		})
		if failed != nil {
			return log, failed
		}
		fetches.EachRecord(func(r *kgo.Record) {
			for int64(len(log)) < r.Offset {
				log = append(log, 0) // a missing offset, which ledger.audit reports
			}
			log = append(log, keyOf(r.Value))
		})
	}
	return log, nil
}
