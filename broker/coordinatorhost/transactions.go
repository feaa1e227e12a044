package coordinatorhost

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/broker/coordinator/txn"
	"tidewater/broker/kafka"
	"tidewater/broker/peer/rpc"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/internal/record"
)

func (c *Coordinators) transactionConfig() txn.Config {
	expiry := kafkaconfig.Broker(c.cfg.Properties).Millis(kafkaconfig.ProducerExpiry)
	return txn.Config{
		Partitions: func() int32 { return c.partitionsOf(cluster.TransactionStateTopic) },
		OffsetsPlace: func(id string) (txn.TopicPartition, bool) {
			n := c.partitionsOf(cluster.ConsumerOffsetsTopic)
			if n == 0 { // the client looks for the group's coordinator only afterwards, which creates the topic
				n = group.PartitionsDefault
			}
			return txn.TopicPartition{Topic: cluster.ConsumerOffsetsTopic, Partition: record.KeyedPartition(id, n)}, true
		},
		ProducerID: c.cfg.ProducerID, Past: c.cfg.Past(cluster.TransactionStateTopic), Mark: c.mark, Quota: c.quota, AdmitMarker: c.admitMarker,
		IDsBytesMax: c.cfg.Memory.Size(memory.Transactions), Exhausted: c.cfg.Memory.Exhausted, Log: c.cfg.Log,
		Producers: txn.ProducersConfig{
			BytesMax: c.cfg.Memory.Size(memory.Producers), Replicas: c.replicaNodes,
			Expiration: func() time.Duration { return max(expiry, c.cfg.View().Settings().ProducerExpiry) },
			Coordinators: func() int {
				return min(len(c.cfg.View().Brokers()), int(c.partitionsOf(cluster.TransactionStateTopic)))
			},
		},
	}
}

// admitMarker implements txn.Config.AdmitMarker. The logs of groups count for no user.
func (c *Coordinators) admitMarker(user string, p txn.TopicPartition) bool {
	t := c.cfg.View().TopicByName(p.Topic)
	return t == nil || p.Topic == cluster.ConsumerOffsetsTopic || c.cfg.AdmitMarker(user, record.PartitionID{Topic: t.ID, Partition: p.Partition})
}

// replicaNodes returns the brokers that store a partition, or nil if it does not exist.
func (c *Coordinators) replicaNodes(p txn.TopicPartition) (nodes []int32) {
	if t := topicWith(c.cfg.View(), p); t != nil {
		for _, r := range t.Partitions[p.Partition].Replicas {
			nodes = append(nodes, r.Node)
		}
	}
	return nodes
}

// ForClients returns the transaction coordinators of all brokers as the Kafka API uses them.
func (c *Coordinators) ForClients() kafka.Transactions { return transactions{c.Transactions, c} }

type transactions struct {
	*txn.Coordinator
	*Coordinators
}

// VerifyPartitions implements kafka.Transactions: it asks the coordinator of the transactional id,
// here or on another broker.
func (c *Coordinators) VerifyPartitions(ctx context.Context, req *kmsg.AddPartitionsToTxnRequest) (*kmsg.AddPartitionsToTxnResponse, error) {
	t := c.cfg.View().TopicByName(cluster.TransactionStateTopic)
	if t == nil {
		return nil, errNoCoordinator
	}
	node := c.LeaderOf(t, record.KeyedPartition(req.Transactions[0].TransactionalID, int32(len(t.Partitions))))
	switch node {
	case cluster.NoLeader:
		return nil, errNoCoordinator
	case c.cfg.Node:
		return c.AnswerVerifyPartitions(ctx, node, req)
	}
	resp, err := rpc.VerifyPartitions.Ask(ctx, c.cfg.Network, node, req)
	if err != nil {
		return nil, fmt.Errorf("ask broker %d: %w", node, err)
	}
	return resp, nil
}

// AnswerVerifyPartitions answers rpc.VerifyPartitions.
func (c *Coordinators) AnswerVerifyPartitions(ctx context.Context, _ int32, req *kmsg.AddPartitionsToTxnRequest) (*kmsg.AddPartitionsToTxnResponse, error) {
	var from fair.Client
	req.UnknownTags.Each(func(tag uint32, value []byte) {
		if tag == kafka.ProducerUserTag {
			from.User = string(value)
		}
	})
	resp, err := c.Transactions.Do(ctx, from, req) // creates no transactional id
	if err != nil {
		return nil, err
	}
	return resp.(*kmsg.AddPartitionsToTxnResponse), nil
}

// KnowsPast reports whether the coordinator here still has, or may have, a transactional id from
// before a restore. Until then it needs to know where the restored records end.
func (c *Coordinators) KnowsPast() bool {
	if t := c.cfg.View().TopicByName(cluster.TransactionStateTopic); t != nil {
		for n := range t.Partitions {
			if !c.Transactions.Loaded(int32(n)) && c.leadsHere(record.PartitionID{Topic: t.ID, Partition: int32(n)}, nil) {
				return true
			}
		}
	}
	return c.Transactions.Past()
}
