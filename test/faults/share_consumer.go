package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/internal/loop"
)

const (
	// shareWait is how long a ShareFetch may wait for records. shareTake is how many records it
	// requests.
	shareWait = 200 * time.Millisecond
	shareTake = 50
	// heldLong is longer than the acquisition lock (lockMs). Records that a member holds for this
	// long are delivered to other members.
	heldLong = 17 * time.Second
	lockMs   = "15000"
)

// shareConsumer is a member of a share group (KIP-932). It sends the requests itself, because kgo's
// share consumer reports neither when it requested a record nor which acknowledgements failed.
type shareConsumer struct {
	*clients
	shares *shares
	name   string // also the member id
	random *rand.Rand
	calm   func() bool // reports whether members must stop simulating crashes and stalls

	client  *kgo.Client
	epoch   int32
	beat    time.Time // when the next heartbeat is due
	topic   kmsg.MetadataResponseTopic
	has     []int32
	session map[int32]*int32 // by broker: the epoch of the next request
}

// delivery is a record that a member has acquired. says is the acknowledgement type to send.
type delivery struct {
	partition int32
	offset    int64
	count     int16
	says      int8
}

var errDies = errors.New("the member dies")

// live runs the member with a new client until ctx ends, a request fails or the member simulates a
// crash. It does not release the acquired records. The next call rejoins with the same member id.
func (m *shareConsumer) live(ctx context.Context) (err error) {
	if m.client, err = m.clients.client(); err != nil {
		return err
	}
	defer m.client.Close()
	m.epoch, m.beat, m.session = 0, time.Time{}, map[int32]*int32{}
	for ctx.Err() == nil {
		if err := m.turn(ctx); err != nil {
			if !errors.Is(err, errDies) && ctx.Err() == nil {
				m.told(err)
				_ = loop.Sleep(ctx, 100*time.Millisecond)
			}
			return nil
		}
	}
	return nil
}

// turn fetches and acknowledges records once at each broker that leads an assigned partition.
func (m *shareConsumer) turn(ctx context.Context) error {
	limit, stop := context.WithTimeout(ctx, 5*time.Second)
	defer stop()
	if !time.Now().Before(m.beat) {
		if err := m.heartbeat(limit); err != nil {
			return fmt.Errorf("heartbeat: %w", err)
		}
	}
	led := map[int32][]int32{}
	for _, p := range m.topic.Partitions {
		if slices.Contains(m.has, p.Partition) && p.Leader >= 0 {
			led[p.Leader] = append(led[p.Leader], p.Partition)
		}
	}
	if len(led) == 0 {
		m.beat = time.Time{}
		_ = loop.Sleep(ctx, shareWait)
	}
	for broker, partitions := range led {
		got, err := m.fetch(limit, broker, partitions)
		if err != nil {
			return fmt.Errorf("fetch: %w", err)
		}
		if len(got) == 0 {
			continue
		}
		// Before acknowledging, crash in 2% of the cases, and stall until the lock expires in 0.5%.
		switch what := m.random.IntN(200); {
		case m.calm():
		case what < 4:
			return errDies
		case what == 4:
			_ = loop.Sleep(ctx, heldLong)
			limit, stop = context.WithTimeout(ctx, 5*time.Second)
			defer stop()
		}
		if err := m.acknowledge(limit, broker, got); err != nil {
			return fmt.Errorf("acknowledge: %w", err)
		}
	}
	return nil
}

// heartbeat joins the group or keeps the membership alive, and refreshes the partition leaders.
func (m *shareConsumer) heartbeat(ctx context.Context) error {
	req := kmsg.NewPtrShareGroupHeartbeatRequest()
	req.GroupID, req.MemberID, req.MemberEpoch = sharedGroup, m.name, m.epoch
	if m.epoch == 0 {
		req.SubscribedTopicNames = []string{sharedTopic}
	}
	resp, err := req.RequestWith(ctx, m.client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return err
	}
	m.epoch = resp.MemberEpoch
	if a := resp.Assignment; a != nil {
		m.has = nil
		for _, t := range a.TopicPartitions {
			m.has = append(m.has, t.Partitions...)
		}
		clear(m.session)
	}
	ask := kmsg.NewPtrMetadataRequest()
	topic := kmsg.NewMetadataRequestTopic()
	topic.Topic = kmsg.StringPtr(sharedTopic)
	ask.Topics = append(ask.Topics, topic)
	all, err := ask.RequestWith(ctx, m.client)
	if err != nil {
		return err
	}
	m.topic = all.Topics[0]
	m.beat = time.Now().Add(time.Second)
	return kerr.ErrorForCode(m.topic.ErrorCode)
}

// fetch acquires records from one broker and decides how to acknowledge each.
func (m *shareConsumer) fetch(ctx context.Context, broker int32, partitions []int32) (got []delivery, err error) {
	req := kmsg.NewPtrShareFetchRequest()
	req.GroupID, req.MemberID = kmsg.StringPtr(sharedGroup), &m.name
	req.MaxWaitMillis, req.MinBytes, req.MaxBytes = int32(shareWait.Milliseconds()), 1, 1<<20
	req.MaxRecords, req.BatchSize, req.ShareAcquireMode = shareTake, shareTake, int8(m.random.IntN(2))
	epoch := m.session[broker]
	if epoch == nil {
		epoch = new(int32)
		m.session[broker] = epoch
		t := kmsg.NewShareFetchRequestTopic()
		t.TopicID = m.topic.TopicID
		for _, p := range partitions {
			t.Partitions = append(t.Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: p, PartitionMaxBytes: 1 << 20})
		}
		req.Topics = append(req.Topics, t)
	}
	req.ShareSessionEpoch = *epoch
	*epoch++
	asked := time.Now()
	resp, err := req.RequestWith(ctx, m.client.Broker(int(broker)))
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return nil, err
	}
	for _, t := range resp.Topics {
		for i := range t.Partitions {
			if err := kerr.ErrorForCode(t.Partitions[i].ErrorCode); err != nil {
				m.told(err)
				m.beat = time.Time{} // refresh the leaders in the next turn
				delete(m.session, broker)
				continue
			}
			got = append(got, m.take(&t.Partitions[i], asked)...)
		}
	}
	return got, nil
}

// take reports the acquired records of one partition to m.shares and returns them. asked is when
// the request was sent.
func (m *shareConsumer) take(p *kmsg.ShareFetchResponseTopicPartition, asked time.Time) (got []delivery) {
	raw := kmsg.NewFetchResponseTopicPartition()
	raw.Partition, raw.RecordBatches = p.Partition, p.Records
	read, _ := kgo.ProcessFetchPartition(kgo.ProcessFetchPartitionOpts{Topic: sharedTopic, Partition: p.Partition}, &raw, kgo.DefaultDecompressor(), nil)
	keys := map[int64]key{}
	for _, r := range read.Records {
		keys[r.Offset] = keyOf(r.Value)
	}
	for _, a := range p.AcquiredRecords {
		for o := a.FirstOffset; o <= a.LastOffset; o++ {
			k, ok := keys[o]
			if !ok {
				m.report(unexpected, "%s: partition %d offset %d was acquired without a record: %v", sharedTopic, p.Partition, o, read.Err)
				continue
			}
			m.shares.given(m.name, int(p.Partition), o, k, a.DeliveryCount, asked)
			got = append(got, delivery{p.Partition, o, a.DeliveryCount, m.judge(k, a.DeliveryCount)})
		}
	}
	return got
}

// judge chooses the acknowledgement type for a record. A few records are always released, so they
// reach the delivery limit. A few are rejected, and some are released on their first delivery.
func (m *shareConsumer) judge(k key, count int16) int8 {
	switch {
	case k.seq()%97 == 5:
		return releases
	case k.seq()%31 == 3:
		return rejects
	case count == 1 && m.random.IntN(20) == 0:
		return releases
	}
	return accepts
}

// acknowledge sends the acknowledgements for got. The records must come from this broker, grouped
// by partition and in offset order.
func (m *shareConsumer) acknowledge(ctx context.Context, broker int32, got []delivery) error {
	epoch := m.session[broker]
	if epoch == nil {
		return nil // fetch dropped the session after an error; the records will be redelivered
	}
	req := kmsg.NewPtrShareAcknowledgeRequest()
	req.GroupID, req.MemberID, req.ShareSessionEpoch = kmsg.StringPtr(sharedGroup), &m.name, *epoch
	*epoch++
	t := kmsg.NewShareAcknowledgeRequestTopic()
	t.TopicID = m.topic.TopicID
	for _, d := range got {
		m.shares.says(int(d.partition), d.offset, d.says)
		if n := len(t.Partitions); n == 0 || t.Partitions[n-1].Partition != d.partition {
			t.Partitions = append(t.Partitions, kmsg.ShareAcknowledgeRequestTopicPartition{Partition: d.partition})
		}
		p := &t.Partitions[len(t.Partitions)-1]
		if n := len(p.AcknowledgementBatches); n == 0 || p.AcknowledgementBatches[n-1].LastOffset+1 != d.offset {
			p.AcknowledgementBatches = append(p.AcknowledgementBatches, kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{FirstOffset: d.offset})
		}
		b := &p.AcknowledgementBatches[len(p.AcknowledgementBatches)-1]
		b.LastOffset, b.AcknowledgeTypes = d.offset, append(b.AcknowledgeTypes, d.says)
	}
	req.Topics = append(req.Topics, t)
	resp, err := req.RequestWith(ctx, m.client.Broker(int(broker)))
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	if err != nil {
		return err
	}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			if err := kerr.ErrorForCode(p.ErrorCode); err != nil {
				m.told(err)
				m.beat = time.Time{}
				continue
			}
			for _, d := range got {
				if d.partition == p.Partition {
					m.shares.told(int(d.partition), d.offset, d.says, d.count)
				}
			}
		}
	}
	return nil
}
