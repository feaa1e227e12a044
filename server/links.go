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
	var api kafka.Config // as the earlier components have left it
	return Component{
		Name: "links", Absent: b.role.readOnly, Calls: s.Handle, Metrics: s.Metrics, Problems: s.Problems,
		Open: func(context.Context) error {
			cfg := link.Config{
				Node: b.cfg.NodeID, Controller: b.controller, Replicas: b.partitions, Coordinators: b.coordinators, Schemas: b.schemas,
				Kafka: loopback.NewCaller(b.cfg.NodeID, b.kafka, b.member.Calls()), Memory: b.memory, Network: b.member.Calls(), Others: b.member.Others,
				RaiseFloor: b.topics.Enforced, Authorizer: b.authenticator.Authorizer(), Audit: b.audit, Log: b.log,
				ProduceDelay: api.ProduceDelay, GuardTrim: api.GuardTrim,
				KeysFile: b.cfg.LinkKeysFile, CreateOffsetsTopic: b.createOffsetsTopic,
			}
			if b.role.tiered {
				cfg.SaveMetadata = b.bucket.SavedAsLeader
			}
			s.Open(cfg)
			return nil
		},
		Loops: func() []Loop { return []Loop{{"links", s.Run}, {"link fetcher", s.RunFetcher}} },
		Kafka: func(cfg *kafka.Config) {
			api, cfg.Links, cfg.GuardTrim, cfg.AwaitOffsets = *cfg, s.Answer, s.GuardTrim, s.AwaitOffsets
		},
	}
}
