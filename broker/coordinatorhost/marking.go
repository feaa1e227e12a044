package coordinatorhost

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/txn"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/record"
)

// markTimeout bounds how long a broker may take to end transactions in its partitions. The
// coordinator asks again.
const markTimeout = 10 * time.Second

// mark implements txn.Config.Mark: it ends a transaction in partitions wherever they are led.
func (c *Coordinators) mark(m logio.Marker, places []txn.TopicPartition, done func(left []txn.TopicPartition)) {
	c.marking.Go(func() {
		// A marker costs Raft as much as a batch.
		c.takeSteps(m.User, places, func(record.PartitionID) int { return 1 })
		v := c.cfg.View()
		router := Router{Lead: func(p txn.TopicPartition) (int32, record.LeaderEpoch, bool) {
			t := topicWith(v, p)
			if t == nil {
				return cluster.NoLeader, 0, false
			}
			node, epoch := c.leadOf(t, p.Partition)
			return node, epoch, true
		}}
		to, left, missing := router.Route(places)
		if len(missing) > 0 && !c.deleted(missing) {
			left = append(left, missing...)
		}
		var mu sync.Mutex // guards left
		var asking sync.WaitGroup
		for i := range to {
			asking.Go(func() {
				resp := c.deliver(&to[i], m)
				mu.Lock()
				defer mu.Unlock()
				left = append(left, to[i].Left(resp)...)
			})
		}
		asking.Wait()
		// A transaction without records can also wake many partitions. The user waits for those steps
		// only now, because the readers of these partitions wait for the markers.
		c.takeSteps(m.User, places, func(id record.PartitionID) int {
			return multiraft.ProposalSteps(0, c.markedAt.pause(id, time.Now())) - 1
		})
		done(left)
	})
}

// takeSteps waits for the steps of markers, if their leaders are overloaded and the user is among
// the busiest.
func (c *Coordinators) takeSteps(user string, places []txn.TopicPartition, steps func(record.PartitionID) int) {
	for i := 0; i < len(places) && c.cfg.Admit != nil; i++ {
		p := places[i]
		if t := topicWith(c.cfg.View(), p); t != nil {
			leader, _ := c.leadOf(t, p.Partition)
			for left := steps(record.PartitionID{Topic: t.ID, Partition: p.Partition}); left > 0 && c.cfg.Running.Err() == nil; left-- {
				c.cfg.Admit(fair.Client{User: user}, leader)
			}
		}
	}
}

// markerTimesLast is how long markerTimes keeps its entries at most, while markers arrive.
const markerTimesLast = time.Minute

// markerTimes remembers when this broker last sent a marker to each partition. The zero value is
// ready, and safe for concurrent use.
type markerTimes struct {
	mu    sync.Mutex // a leaf
	last  map[record.PartitionID]time.Time
	since time.Time
}

// pause notes a marker, and returns the time since the partition's previous one. That time is very
// long if none is known.
func (m *markerTimes) pause(id record.PartitionID, now time.Time) time.Duration {
	m.mu.Lock()
	defer m.mu.Unlock()
	if now.Sub(m.since) > markerTimesLast {
		m.last, m.since = map[record.PartitionID]time.Time{}, now // this also forgets deleted topics
	}
	pause := now.Sub(m.last[id])
	m.last[id] = now
	return pause
}

// topicWith returns the topic of a partition, or nil if the partition does not exist. A transaction
// can name any number, because AddPartitionsToTxn does not check it in the versions for brokers.
func topicWith(v *cluster.View, p txn.TopicPartition) *cluster.Topic {
	t := v.TopicByName(p.Topic)
	if t == nil || p.Partition < 0 || int(p.Partition) >= len(t.Partitions) {
		return nil
	}
	return t
}

// deleted reports whether partitions no longer exist. This broker's view may be old, and a
// transaction that got no marker would stay open for ever. So the controller's leader is asked.
func (c *Coordinators) deleted(places []txn.TopicPartition) bool {
	v := c.cfg.View()
	if c.cfg.Network != nil {
		ctx, stop := context.WithTimeout(c.cfg.Running, freshTimeout)
		defer stop()
		var err error
		if v, err = c.cfg.Fresh(ctx); err != nil {
			return false
		}
	}
	for _, p := range places {
		if topicWith(v, p) != nil {
			return false
		}
	}
	return true
}

// deliver brings a marker to a leader, which may be this broker, and returns the answer, nil if
// there is none.
func (c *Coordinators) deliver(d *Delivery, m logio.Marker) *kmsg.WriteTxnMarkersResponse {
	ctx, stop := context.WithTimeout(c.cfg.Running, markTimeout)
	defer stop()
	if d.Leader == c.cfg.Node {
		return c.markHere(ctx, d.Request(m))
	}
	resp, err := rpc.Mark.Ask(ctx, c.cfg.Network, d.Leader, d.Request(m))
	if err != nil {
		c.cfg.Log.Debug("failed to send the end of a transaction to a broker; retrying", "peer", d.Leader, "producer", m.ProducerID, "error", err)
		return nil
	}
	return resp
}

// markHere writes markers to partitions that this broker leads, and waits for them until ctx ends.
func (c *Coordinators) markHere(ctx context.Context, req *kmsg.WriteTxnMarkersRequest) *kmsg.WriteTxnMarkersResponse {
	marking, all := NewMarkerRequest(req), make(chan struct{})
	marking.Start(c.EndHere, func() { close(all) })
	select {
	case <-all:
	case <-ctx.Done():
	}
	return marking.Response()
}

// AnswerMark answers rpc.Mark.
func (c *Coordinators) AnswerMark(ctx context.Context, _ int32, req *kmsg.WriteTxnMarkersRequest) (*kmsg.WriteTxnMarkersResponse, error) {
	return c.markHere(ctx, req), nil
}

// EndHere writes a marker to a partition that this broker leads. done is called when the marker is
// committed. The group coordinator writes to __consumer_offsets itself, since it must know which
// offsets the marker commits.
func (c *Coordinators) EndHere(topic string, partition int32, m logio.Marker, done func(error)) {
	t := topicWith(c.cfg.View(), txn.TopicPartition{Topic: topic, Partition: partition})
	if t == nil {
		done(fmt.Errorf("%w: %s-%d", logio.ErrUnknownPartition, topic, partition))
		return
	}
	if topic == cluster.ConsumerOffsetsTopic {
		c.Groups.EndTransaction(partition, m, done)
		return
	}
	log, err := c.cfg.Replica(record.PartitionID{Topic: t.ID, Partition: partition})
	if err != nil {
		done(err)
		return
	}
	log.EndTransaction(m, done)
}
