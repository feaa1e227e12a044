package server

import (
	"context"
	"errors"
	"syscall"

	"tidewater/broker/cluster"
	"tidewater/broker/kafka"
	"tidewater/broker/registry"
	"tidewater/internal/record"
	"tidewater/schema"
)

// newRegistry returns the schema registry. Brokers without registry-addr have one, too: others may
// ask them as the leader of its topic, and tables read schemas.
func (b *Broker) newRegistry() *registry.Registry {
	cfg := registry.Config{
		Node: b.cfg.NodeID, Incarnation: b.identity.Incarnation, ReadReplica: b.cfg.Replica, Log: b.log,
		View: b.controller.View, Leader: func(t *cluster.Topic) int32 { return b.coordinators.LeaderOf(t, 0) },
		Partition: func(id record.PartitionID) (schema.Log, error) { return anyPartition(b, id) },
		CreateTopic: func(ctx context.Context) error {
			spec := b.coordinatorTopic()
			spec.Name, spec.Partitions = schema.Topic, 1
			_, err := b.topics.CreateTopic(ctx, spec, false)
			return err
		},
	}
	if b.network != nil {
		cfg.Network = b.network
	}
	return registry.New(cfg)
}

// serveRegistry serves the schema registry to clients, secured as kafka-addr is.
func (b *Broker) serveRegistry(main kafka.Listener) error {
	if b.cfg.RegistryAddr == "" {
		return nil
	}
	err := b.serve("registry", "registry-addr", b.cfg.RegistryAddr, main.TLS, b.schemas.Handler(registry.Security{
		Logins: main.Logins, CertificateName: main.CertificateName, Authorizer: b.authorizer(),
	}))
	if b.cfg.RegistryIfFree && errors.Is(err, syscall.EADDRINUSE) {
		b.log.Warn("registry-addr is in use; starting without the schema registry", "address", b.cfg.RegistryAddr)
		return nil
	}
	return err
}
