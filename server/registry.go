package server

import (
	"context"
	"errors"
	"syscall"

	"tidewater/broker/access"
	"tidewater/broker/cluster"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/registry"
	"tidewater/console"
	"tidewater/internal/record"
	"tidewater/schema"
)

// registryPart is the schema registry. Brokers without registry-addr have one, too: others may ask
// them as the leader of its topic, and tables read schemas.
func (b *Broker) registryPart() Part {
	return Part{
		Name: "schema registry", Open: b.openRegistry,
		Calls:   func(n *peer.Network) { n.Handle(rpc.Schemas.Answer(b.schemas.Answer)) },
		Console: func(c *console.Cluster) { c.Schemas, c.CheckSchema = b.schemas.Get, b.schemas.Check },
	}
}

func (b *Broker) openRegistry(context.Context) error {
	spec := b.coordinatorTopic(schema.Topic)
	spec.Partitions = 1
	b.schemas = registry.New(registry.Config{
		Node: b.cfg.NodeID, Incarnation: b.identity.Incarnation, ReadReplica: b.role.follows, Network: b.member.Calls(), Log: b.log,
		View: b.controller.View, Leader: func(t *cluster.Topic) int32 { return b.coordinators.LeaderOf(t, 0) },
		Partition:   func(id record.PartitionID) (schema.Log, error) { return b.role.readable(id) },
		CreateTopic: func(ctx context.Context) error { return b.createTopic(ctx, spec) },
	})
	return nil
}

// serveRegistry serves the schema registry to clients, secured as kafka-addr is.
func (b *Broker) serveRegistry(main access.Door) error {
	if b.cfg.RegistryAddr == "" {
		return nil
	}
	err := b.serve("registry", b.cfg.RegistryAddr, main.TLS, b.schemas.Handler(registry.Security{
		Logins: main.Logins, CertificateName: main.CertificateName, Authorizer: b.gate.Authorizer(),
	}))
	if b.cfg.RegistryIfFree && errors.Is(err, syscall.EADDRINUSE) {
		b.log.Warn("registry-addr is in use; starting without the schema registry", "address", b.cfg.RegistryAddr)
		return nil
	}
	return err
}
