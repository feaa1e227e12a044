package server

import (
	"context"
	"errors"
	"net/http"
	"syscall"

	"tidewater/broker/cluster"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/registry"
	"tidewater/console"
	"tidewater/internal/record"
	"tidewater/schema"
)

// registryComponent is the schema registry. Brokers without registry-addr have one, too: others may
// ask them as the leader of its topic, and tables read schemas.
func (b *Broker) registryComponent() Component {
	return Component{
		Name: "schema registry", Open: b.openRegistry,
		Calls: func(n *peer.Network) { n.HandleGuarded(rpc.Schemas.Answer(b.schemas.Answer)) },
		Console: func(c *console.Cluster) {
			c.Schemas, c.CheckSchema, c.ChangeSchemas, c.SchemaCache = b.schemas.Get, b.schemas.Check, b.schemas.Do, b.schemas.Cache
		},
	}
}

func (b *Broker) openRegistry(context.Context) error {
	spec := b.role.coordinatorTopic(schema.Topic)
	spec.Partitions = 1
	b.schemas = registry.New(registry.Config{
		Memory: b.memory, Trials: b.cfg.OwnsProcess,
		Node: b.cfg.NodeID, Incarnation: b.identity.Incarnation, ReadReplica: b.role.follows, Network: b.member.Calls(), Log: b.log,
		View: b.controller.View, Leader: func(t *cluster.Topic) int32 { return b.coordinators.LeaderOf(t, 0) },
		Partition:   func(id record.PartitionID) (schema.Log, error) { return b.role.readable(id) },
		CreateTopic: func(ctx context.Context) error { return b.createTopic(ctx, spec) },
	})
	return nil
}

// serveClients starts an HTTP server with the TLS of kafka-addr, unless addr is empty.
func (b *Broker) serveClients(name, addr string, ifFree bool, h http.Handler) (err error) {
	if addr != "" {
		err = b.listen(name, addr, b.httpTLS, h)
	}
	if ifFree && errors.Is(err, syscall.EADDRINUSE) {
		b.log.Warn("address is in use; starting without this server", "setting", name+"-addr", "address", addr)
		return nil
	}
	return err
}
