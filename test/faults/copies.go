package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"tidewater/internal/loop"
)

const (
	copiesTopic = "copies"
	copiesGroup = "copiers"
	copyWorkers = 2
	// copyMax is the largest number of records that a copier copies in one transaction.
	copyMax = 100
)

// copiers is a consumer group that copies the lists exactly once. Each member commits the copied
// records and its consumer offsets in one transaction.
type copiers struct {
	*clients
	stop    context.CancelFunc
	working errgroup.Group
}

func (w *copiers) start(ctx context.Context) {
	ctx, stop := context.WithCancel(ctx)
	w.stop = stop
	for i := 1; i <= copyWorkers; i++ {
		w.working.Go(func() error {
			return again(ctx, time.Duration(10+9*i)*time.Second, func(ctx context.Context) error { return w.copy(ctx, fmt.Sprint("copier ", i)) })
		})
	}
}

// close stops the copiers and waits for them.
func (w *copiers) close() error {
	w.stop()
	return w.working.Wait()
}

// copy joins the group and copies records. It returns when ctx ends, even in the middle of a
// transaction, or after an error that would make an application restart.
func (w *copiers) copy(ctx context.Context, id string) error {
	s, err := kgo.NewGroupTransactSession(w.options(kgo.TransactionalID(id), kgo.TransactionTimeout(transactionTimeout), kgo.ConsumerGroup(copiesGroup),
		kgo.ConsumeTopics(listsTopic), kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()),
		kgo.DefaultProduceTopic(copiesTopic), kgo.ProducerLinger(0), kgo.ProduceRequestTimeout(3*time.Second), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(500*time.Millisecond), kgo.RebalanceTimeout(10*time.Second))...)
	if err != nil {
		return err
	}
	defer s.Close()
	// Initialize the producer id first, which aborts the transaction that this member left open. Its
	// pending offsets would keep other members from reading those partitions.
	if _, _, err := s.Client().ProducerID(ctx); err != nil {
		w.told(err)
		return nil
	}
	for ctx.Err() == nil {
		fetched := s.PollRecords(ctx, copyMax)
		fetched.EachError(func(_ string, p int32, err error) { w.pollError(ctx, id, listsTopic, p, err) })
		if fetched.NumRecords() == 0 {
			continue
		}
		if err := w.transact(ctx, s, fetched); err != nil {
			w.told(err)
			return nil
		}
	}
	return nil
}

func (w *copiers) transact(ctx context.Context, s *kgo.GroupTransactSession, fetched kgo.Fetches) error {
	if err := s.Begin(); err != nil {
		return err
	}
	var first kgo.FirstErrPromise
	fetched.EachRecord(func(r *kgo.Record) {
		s.Produce(ctx, &kgo.Record{Partition: r.Partition, Value: r.Value}, first.Promise())
	})
	_, err := s.End(ctx, first.Err() == nil)
	return err
}

// done waits until the group has copied all of the lists.
func (w *copiers) done(ctx context.Context, logs [][]entry) error {
	k, err := w.client()
	if err != nil {
		return err
	}
	defer k.Close()
	for {
		committed, err := kadm.NewClient(k).FetchOffsets(ctx, copiesGroup)
		left := 0
		for p, log := range logs {
			if o, ok := committed.Lookup(listsTopic, int32(p)); len(log) > 0 && (!ok || o.Err != nil || o.At <= log[len(log)-1].offset) {
				left++
			}
		}
		if err == nil && left == 0 {
			return nil
		}
		if loop.Sleep(ctx, 200*time.Millisecond) != nil {
			return fmt.Errorf("%d partitions are not copied to their end: %w", left, errors.Join(err, ctx.Err()))
		}
	}
}

// copied checks that a copy contains each record of a partition's log exactly once and in order.
func (t *tally) copied(topic string, partition int, log, copied []entry) {
	place, seen, newest := map[key]int{}, map[key]int64{}, -1
	for i, e := range log {
		place[e.key] = i
	}
	for _, e := range copied {
		i, ok := place[e.key]
		first, twice := seen[e.key]
		switch {
		case !ok:
			t.report(unexpected, "%s: partition %d offset %d: %s is not a committed record of the source", topic, partition, e.offset, e.key)
		case twice:
			t.report(duplicate, "%s: partition %d: %s was copied to offsets %d and %d", topic, partition, e.key, first, e.offset)
		case i < newest:
			t.report(reordered, "%s: partition %d offset %d: %s was copied after records that follow it in the source", topic, partition, e.offset, e.key)
		}
		seen[e.key] = e.offset
		newest = max(newest, i)
	}
	for _, e := range log {
		if _, ok := seen[e.key]; !ok {
			t.report(lost, "%s: partition %d: %s at offset %d was not copied", topic, partition, e.key, e.offset)
		}
	}
}
