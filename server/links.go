package server

import (
	"context"

	"tidewater/broker/kafka"
	"tidewater/broker/loopback"
	"tidewater/link"
)

// linksComponent mirrors topics of other clusters. It is a client of the Kafka API, too.
func (b *Broker) linksComponent() Component {
	s := b.links
	return Component{
		Name: "links", Absent: b.role.readOnly, Calls: s.Handle, Metrics: s.Metrics, Problems: s.Problems,
		Open: func(context.Context) error {
			cfg := link.Config{
				Node: b.cfg.NodeID, Controller: b.controller, Replicas: b.partitions, Coordinators: b.coordinators, Schemas: b.schemas,
				Kafka: loopback.NewCaller(b.cfg.NodeID, b.kafka, b.member.Calls()), Memory: b.memory, Network: b.member.Calls(), Others: b.member.Others,
				RaiseFloor: b.topics.Enforced, Authorizer: b.authenticator.Authorizer(), Audit: b.audit, Log: b.log,
			}
			if b.role.tiered {
				cfg.SaveMetadata = b.bucket.SavedAsLeader
			}
			s.Open(cfg)
			return nil
		},
		Loops: func() []Loop { return []Loop{{"links", s.Run}} },
		Kafka: func(cfg *kafka.Config) { cfg.Links = s.Answer },
	}
}
