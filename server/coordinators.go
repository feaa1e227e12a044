package server

import (
	"context"

	"tidewater/broker/admin"
	"tidewater/broker/coordinatorhost"
	"tidewater/broker/kafka"
	"tidewater/broker/peer"
	"tidewater/internal/kafkaconfig"
	"tidewater/internal/limit/fair"
	"tidewater/internal/logio"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
)

// coordinatorsComponent coordinates groups, share groups and transactions.
func (b *Broker) coordinatorsComponent() Component {
	return Component{
		Name: "coordinators", Open: b.openCoordinators,
		Calls: func(n *peer.Network) { b.coordinators.Handle(n) },
		Loops: func() []Loop {
			c := b.coordinators
			return []Loop{
				{"groups", c.Groups.Run}, {"shares", c.Shares.Run}, {"transactions", c.Transactions.Run},
				periodic("group lags", coordinatorhost.LagsEvery, func() { c.UpdateLags(b.done) }),
			}
		},
		Metrics: func() metrics.Collector { return b.coordinators.Metrics() },
		Problems: func() []admin.Source {
			return []admin.Source{{Kind: admin.ProblemCoordinator, Find: b.coordinators.Problems}}
		},
	}
}

func (b *Broker) openCoordinators(context.Context) (err error) {
	b.coordinators, err = coordinatorhost.Open(coordinatorhost.Config{
		Node: b.cfg.NodeID, Running: b.done, Log: b.log, Properties: b.cfg.KafkaProperties, Memory: b.memory,
		GroupDelay: kafkaconfig.Broker(b.cfg.KafkaProperties).GroupDelay(b.cfg.GroupInitialDelay),
		View:       b.controller.View, Fresh: b.controller.Fresh, ProducerID: kafka.ProducerIDs(b.controller), Source: b.role.sourceGroups,
		Network: b.member.Calls(), FreeBytes: func() int64 { return b.partitions.FreeForCoordinators() },
		LastSpace: func() (int64, bool) { return b.dataDirs.LastSpace() }, Admit: func(c fair.Client, node int32) { b.dataDirs.Admit(c, node) },
		AdmitMarker: func(user string, id record.PartitionID) bool { return b.partitions.AdmitMarker(user, id) },
		Past: func(topic string) func(int32) record.Offset {
			return b.plans.Restore.PastEnds(topic, b.controller.View)
		},
		Replica: func(id record.PartitionID) (coordinatorhost.Replica, error) { return b.partitions.Get(id) },
		Offsets: func(id record.PartitionID) (logio.Offsets, error) {
			p, err := b.role.readable(id)
			if err != nil {
				return logio.Offsets{}, err
			}
			return p.Offsets()
		},
	})
	return err
}

// transactionsComponent lets clients use transactions.
func (b *Broker) transactionsComponent() Component {
	return Component{Name: "transactions", Kafka: func(cfg *kafka.Config) { cfg.Transactions = b.coordinators.ForClients() }}
}
