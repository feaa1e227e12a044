package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/loop"
)

const (
	queueTopic      = "queue"
	queuePartitions = 6
	queueProducers  = 3
	members         = 3
	groupName       = "workers"
)

// queue is the basic workload: idempotent producers, plain consumers and a consumer group on one
// topic.
type queue struct {
	*clients
	cluster *cluster
	rate    int           // records per second and producer
	length  time.Duration // how long faults are injected
	ledger  *ledger
	gaps    *gaps
}

// create creates a tiered topic with a table and small segments, so that a consumer that starts at
// offset 0 reads from the bucket, the disk and memory.
func (w *queue) create(ctx context.Context, replicas int16) error {
	return w.topic(ctx, queueTopic, queuePartitions, replicas, tiered)
}

func (w *queue) start(s *stages) {
	for p := 1; p <= queueProducers; p++ {
		s.send.Go(func() error { return w.produce(s, p) })
	}
	s.read.Go(func() error {
		return again(s.reading, w.length, func(ctx context.Context) error { return w.poll(ctx, "poller") })
	})
	s.read.Go(func() error {
		return again(s.reading, w.pace.rereads*20*time.Second, func(ctx context.Context) error { return w.poll(ctx, "historian") })
	})
	s.read.Go(func() error { return w.ends(s.reading) })
	for m := 1; m <= members; m++ {
		name, stay := fmt.Sprintf("member %d", m), time.Duration(10+7*m)*time.Second
		s.read.Go(func() error {
			return again(s.reading, stay, func(ctx context.Context) error { return w.work(ctx, name) })
		})
	}
}

// produce sends to all partitions in turn.
func (w *queue) produce(s *stages, producer int) error {
	random := rand.New(rand.NewPCG(w.seed, uint64(producer)))
	n := producer
	return w.sender(s, w.ledger, producer, w.rate, func() (*kgo.Record, key) {
		n++
		k := w.ledger.next(producer, n%queuePartitions)
		return &kgo.Record{Partition: int32(n % queuePartitions), Value: value(k, random)}, k
	}, func(_ key, gap time.Duration) { w.gaps.add(gap) })
}

// poll reads every partition from its start.
func (w *queue) poll(ctx context.Context, name string) error {
	sessions := make([]*session, queuePartitions)
	for p := range sessions {
		sessions[p] = w.ledger.session(name, p, 0)
	}
	return w.follow(ctx, name, queueTopic, queuePartitions, func(r *kgo.Record) { sessions[r.Partition].poll(r.Offset, keyOf(r.Value)) })
}

// ends lists the end offsets repeatedly and checks that they never decrease.
func (w *queue) ends(ctx context.Context) error {
	c, err := w.client()
	if err != nil {
		return err
	}
	defer c.Close()
	admin := kadm.NewClient(c)
	for ctx.Err() == nil {
		asked := make([]int64, queuePartitions)
		for p := range asked {
			asked[p] = w.ledger.end(p)
		}
		turn, stop := context.WithTimeout(ctx, 5*time.Second)
		list, err := admin.ListEndOffsets(turn, queueTopic)
		stop()
		if err != nil && ctx.Err() == nil {
			w.told(err)
		}
		list.Each(func(o kadm.ListedOffset) {
			if o.Err == nil && o.Offset >= 0 {
				w.ledger.ended(int(o.Partition), asked[o.Partition], o.Offset)
			}
		})
		_ = loop.Sleep(ctx, w.pace.work*100*time.Millisecond)
	}
	return nil
}

// assignmentState is a group member's state of its assigned partitions. It has a mutex because the
// Kafka client runs callbacks on its own goroutines.
type assignmentState struct {
	mu       sync.Mutex
	floor    map[int32]int64 // the highest acked commit at the time of the assignment
	sessions map[int32]*session
}

// work joins the group, and polls and commits until ctx ends.
func (w *queue) work(ctx context.Context, member string) error {
	h := &assignmentState{floor: map[int32]int64{}, sessions: map[int32]*session{}}
	c, err := w.client(kgo.ConsumerGroup(groupName), kgo.ConsumeTopics(queueTopic), kgo.DisableAutoCommit(), kgo.BlockRebalanceOnPoll(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()), kgo.SessionTimeout(6*time.Second), kgo.HeartbeatInterval(500*time.Millisecond),
		kgo.RebalanceTimeout(10*time.Second), kgo.FetchMaxWait(500*time.Millisecond),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, given map[string][]int32) { w.given(h, given) }))
	if err != nil {
		return err
	}
	defer c.CloseAllowingRebalance()
	for ctx.Err() == nil {
		fetches := c.PollRecords(ctx, 500)
		fetches.EachError(func(_ string, p int32, err error) { w.pollError(ctx, member, queueTopic, p, err) })
		next := map[int32]kgo.EpochOffset{}
		fetches.EachRecord(func(r *kgo.Record) {
			w.workedOn(h, member, r)
			next[r.Partition] = kgo.EpochOffset{Epoch: r.LeaderEpoch, Offset: r.Offset + 1}
		})
		w.commit(ctx, c, next)
		c.AllowRebalance()
	}
	return nil
}

func (w *queue) given(h *assignmentState, given map[string][]int32) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, p := range given[queueTopic] {
		h.floor[p] = w.ledger.commitOf(int(p))
		delete(h.sessions, p)
	}
}

func (w *queue) workedOn(h *assignmentState, member string, r *kgo.Record) {
	h.mu.Lock()
	s := h.sessions[r.Partition]
	if s == nil {
		w.ledger.joined(member, int(r.Partition), h.floor[r.Partition], r.Offset)
		s = w.ledger.session(member, int(r.Partition), r.Offset)
		h.sessions[r.Partition] = s
	}
	h.mu.Unlock()
	s.poll(r.Offset, keyOf(r.Value))
	w.ledger.worked(int(r.Partition), r.Offset)
}

// commit commits the offsets in next and records the acked ones in the ledger.
func (w *queue) commit(ctx context.Context, c *kgo.Client, next map[int32]kgo.EpochOffset) {
	if len(next) == 0 {
		return
	}
	offsets := map[string]map[int32]kgo.EpochOffset{queueTopic: next}
	limit, stop := context.WithTimeout(ctx, 5*time.Second)
	defer stop()
	c.CommitOffsetsSync(limit, offsets, func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, resp *kmsg.OffsetCommitResponse, err error) {
		if err != nil {
			w.told(err)
			return
		}
		for _, t := range resp.Topics {
			for _, p := range t.Partitions {
				if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
					w.told(err)
					continue
				}
				w.ledger.committed(int(p.Partition), next[p.Partition].Offset)
			}
		}
	})
}

// finish audits the log and compares the table with it.
func (w *queue) finish(ctx context.Context) string {
	if _, err := w.audit(ctx, w.ledger); err != nil {
		w.ledger.add(stuck, "the log cannot be read from its start: %v", err)
	}
	return w.verify(ctx, w.cluster, queueTopic)
}
