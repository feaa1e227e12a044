package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"tidewater/internal/loop"
)

const (
	sharedTopic      = "jobs"
	sharedPartitions = 3
	sharedGroup      = "sharers"
	sharers          = 4
	// sharedRate is in records per second. sharedProducer is the id of the only producer.
	sharedRate     = 100
	sharedProducer = 1
	// sharedMax is how long the group may take to reach the end of the log after the last fault. A
	// crashed member keeps its records until their locks expire, and its partitions until its session
	// expires.
	sharedMax = 90 * time.Second
)

// shareWorkload is the workload for share groups. The brokers deliver each record to some member,
// and redeliver it until a member accepts or rejects it or it reaches the delivery limit.
type shareWorkload struct {
	*clients
	ledger  *ledger
	shares  *shares
	stop    context.CancelFunc
	working errgroup.Group
}

func newShareWorkload(c *clients) *shareWorkload {
	return &shareWorkload{clients: c, ledger: newLedger(c.tally, sharedTopic, sharedPartitions), shares: newShares(c.tally, sharedTopic, sharedPartitions)}
}

func (w *shareWorkload) create(ctx context.Context, replicas int16) error {
	if err := w.topic(ctx, sharedTopic, sharedPartitions, replicas, nil); err != nil {
		return err
	}
	k, err := w.client()
	if err != nil {
		return err
	}
	defer k.Close()
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	r := kmsg.IncrementalAlterConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: sharedGroup}
	for _, p := range [][2]string{{"share.auto.offset.reset", "earliest"}, {"share.record.lock.duration.ms", lockMs}} {
		r.Configs = append(r.Configs, kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: p[0], Value: &p[1]})
	}
	req.Resources = append(req.Resources, r)
	resp, err := req.RequestWith(ctx, k)
	if err == nil {
		err = kerr.ErrorForCode(resp.Resources[0].ErrorCode)
	}
	if err != nil {
		return fmt.Errorf("set up share group %s: %w", sharedGroup, err)
	}
	return nil
}

func (w *shareWorkload) start(s *stages) {
	s.send.Go(func() error { return w.produce(s) })
	ctx, stop := context.WithCancel(s.run)
	w.stop = stop
	for i := 1; i <= sharers; i++ {
		m := &shareConsumer{clients: w.clients, shares: w.shares, name: fmt.Sprint("sharer-", i), random: rand.New(rand.NewPCG(w.seed, uint64(200+i))),
			calm: func() bool { return s.sending.Err() != nil }}
		w.working.Go(func() error {
			for ctx.Err() == nil {
				if err := m.live(ctx); err != nil {
					return err
				}
			}
			return nil
		})
	}
}

func (w *shareWorkload) produce(s *stages) error {
	random := rand.New(rand.NewPCG(w.seed, 200))
	n := 0
	return w.sender(s, w.ledger, sharedProducer, sharedRate, func() (*kgo.Record, key) {
		n++
		k := w.ledger.next(sharedProducer, n%sharedPartitions)
		return &kgo.Record{Partition: int32(n % sharedPartitions), Value: value(k, random)}, k
	}, func(key, time.Duration) {})
}

// finish audits the log, waits until the group has finished all records, and audits the deliveries.
func (w *shareWorkload) finish(ctx context.Context) string {
	defer w.stop()
	logs, err := w.audit(ctx, w.ledger)
	if err != nil {
		w.ledger.add(stuck, "the log cannot be read from its start: %v", err)
		return "The share group's topic cannot be read."
	}
	err = w.through(ctx, logs)
	w.stop()
	if err = errors.Join(err, w.working.Wait()); err != nil {
		w.ledger.add(stuck, "the share group does not reach the end of the log: %v", err)
	}
	records := 0
	for p, log := range logs {
		records += len(log)
		if err == nil {
			w.shares.audit(p, log)
		}
	}
	return fmt.Sprintf("A share group received %d records in %d deliveries.", records, w.shares.delivered.Load())
}

// through waits until the group's start offset has reached the end of every log.
func (w *shareWorkload) through(ctx context.Context, logs [][]key) error {
	k, err := w.client()
	if err != nil {
		return err
	}
	defer k.Close()
	ctx, stop := context.WithTimeout(ctx, sharedMax)
	defer stop()
	for {
		all, err := kadm.NewClient(k).DescribeShareGroupOffsets(ctx, sharedGroup)
		left := ""
		for p, log := range logs {
			if o := all[sharedGroup].Offsets[sharedTopic][int32(p)]; o.Err != nil || o.StartOffset < int64(len(log)) {
				left += fmt.Sprintf(" partition %d is at offset %d of %d;", p, o.StartOffset, len(log))
			}
		}
		if err = errors.Join(err, all.Error()); err == nil && left == "" {
			return nil
		}
		if loop.Sleep(ctx, 200*time.Millisecond) != nil {
			return errors.Join(errors.New(left), err, ctx.Err())
		}
	}
}
