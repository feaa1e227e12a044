package server

import (
	"context"
	"path/filepath"

	"tidewater/broker/kafka"
	"tidewater/broker/replicas/datadir"
	"tidewater/transform"
)

// transformsComponent runs transforms. They are clients of the Kafka API, so they open after it.
func (b *Broker) transformsComponent() Component {
	s := b.transforms
	return Component{
		Name: "transforms", Absent: !b.role.transforms, Calls: s.Handle, Metrics: s.Metrics, Problems: s.Problems,
		Open: func(context.Context) error {
			s.Open(transform.Config{
				Memory:   b.memory,
				Settings: b.cfg.TransformSettings, Node: b.cfg.NodeID, Controller: b.controller, Kafka: b.kafka, Schemas: b.schemas,
				Network: b.member.Calls(), Others: b.member.Others, Partition: b.Partition, Leader: b.coordinators.LeaderOf,
				Ends: b.coordinators.HighWatermarks, Tiered: b.role.tiered, Authorizer: b.authenticator.Authorizer(), Password: b.authenticator.Users().Stamp,
				CacheDir: filepath.Join(b.cfg.DataDir, datadir.TransformsDir), Audit: b.audit, Log: b.log, MetadataKey: b.cfg.MetadataKeyFile != "",
			})
			return nil
		},
		Loops: func() []Loop { return []Loop{{"transforms", s.Run}, {"expiry of code", s.RunExpiry}} },
		Kafka: func(cfg *kafka.Config) { cfg.Transforms = s.Answer },
	}
}
