package main

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/devenv/ledger"
	"tidewater/internal/devenv/run"
)

const (
	topic      = "orders"
	partitions = 6
	// produceEvery is the pause between two records. moreAcks is how many a group waits for.
	produceEvery = 2 * time.Millisecond
	moreAcks     = 200
)

// records produces and reads the records of a ledger.
type records struct {
	*ledger.Ledger

	mu   sync.Mutex
	ends [partitions]int64 // behind the newest acked record of the current producer
}

func newRecords() *records {
	l := ledger.New(topic, partitions, 8)
	l.AnyOffset = true // a failback replays records
	return &records{Ledger: l}
}

// produce writes records until stop is called, which may happen more than once.
func (l *records) produce(ctx context.Context, seeds []string) (stop func(), err error) {
	k, err := kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.DefaultProduceTopic(topic), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0))
	if err != nil {
		return nil, err
	}
	l.mu.Lock()
	l.ends = [partitions]int64{}
	l.mu.Unlock()
	ctx, cancel := context.WithCancel(ctx)
	var running sync.WaitGroup
	running.Go(func() {
		for tick := time.Tick(produceEvery); ctx.Err() == nil; <-tick {
			k.TryProduce(context.WithoutCancel(ctx), l.Add(1)[0], l.answered)
		}
	})
	return sync.OnceFunc(func() { cancel(); running.Wait(); k.Close() }), nil
}

func (l *records) answered(r *kgo.Record, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if err == nil {
		l.Ack(r)
		l.ends[r.Partition] = r.Offset + 1
	}
}

// follow waits for more acks, and lets a group read up to them. It returns what the group has
// committed.
func (l *records) follow(ctx context.Context, seeds []string, group string) (kadm.Offsets, error) {
	goal := l.Acked() + moreAcks
	if err := run.Wait(ctx, limit, "more acks", func() (bool, error) { return l.Acked() >= goal, nil }); err != nil {
		return nil, err
	}
	l.mu.Lock()
	ends := l.ends
	l.mu.Unlock()
	k, err := kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.ConsumeTopics(topic), kgo.ConsumerGroup(group), kgo.DisableAutoCommit(),
		kgo.FetchMaxWait(200*time.Millisecond), kgo.MetadataMinAge(100*time.Millisecond))
	if err != nil {
		return nil, err
	}
	defer k.Close()
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	err = readTo(ctx, k, ends, func(*kgo.Record) {})
	if err == nil {
		err = k.CommitUncommittedOffsets(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("group on the read replica: %w", err)
	}
	committed, err := kadm.NewClient(k).FetchOffsets(ctx, group)
	return committed.Offsets(), err
}

// readTo polls until each partition is read up to its end. A poll must not skip or repeat records.
func readTo(ctx context.Context, k *kgo.Client, ends [partitions]int64, fn func(*kgo.Record)) (err error) {
	var next [partitions]int64
	for p := 0; p < partitions && err == nil; {
		if next[p] >= ends[p] {
			p++
			continue
		}
		k.PollFetches(ctx).EachRecord(func(r *kgo.Record) {
			if at := next[r.Partition]; at > 0 && r.Offset != at {
				err = fmt.Errorf("partition %d: got offset %d, want %d", r.Partition, r.Offset, at)
			}
			next[r.Partition] = r.Offset + 1
			fn(r)
		})
		if ctx.Err() != nil {
			return fmt.Errorf("read up to %v, want %v: %w", next, ends, ctx.Err())
		}
	}
	return err
}

// check reads the whole topic. It must have each record that was acked before the call, no
// record twice, and none that was not sent to its partition.
func (l *records) check(ctx context.Context, seeds []string) error {
	began := time.Now()
	k, err := kgo.NewClient(kgo.SeedBrokers(seeds...), kgo.ConsumeTopics(topic), kgo.MetadataMinAge(100*time.Millisecond))
	if err != nil {
		return err
	}
	defer k.Close()
	ctx, stop := context.WithTimeout(ctx, limit)
	defer stop()
	var ends [partitions]int64
	err = run.Wait(ctx, limit, "the ends of the logs", func() (bool, error) {
		listed, err := kadm.NewClient(k).ListEndOffsets(ctx, topic)
		if errors.Join(err, listed.Error()) != nil {
			return false, nil // a leader is moving
		}
		listed.Each(func(o kadm.ListedOffset) { ends[o.Partition] = o.Offset })
		return true, nil
	})
	var read []*kgo.Record
	if err := errors.Join(err, readTo(ctx, k, ends, func(r *kgo.Record) { read = append(read, r) })); err != nil {
		return err
	}
	a, err := l.Compare(read, began)
	if err == nil && a.Lost > 0 {
		err = fmt.Errorf("%d of %d acked records are lost", a.Lost, a.Acked)
	}
	return err
}
