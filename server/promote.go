package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"

	"tidewater/broker/cluster"
	"tidewater/recovery/failover"
	"tidewater/recovery/offline"
)

// OpenPromoted closes a read replica, and opens the promoted cluster on its data directory and at
// its addresses. Call it when replica.Promotion.Restored() is closed.
func OpenPromoted(ctx context.Context, replica *Broker, log *slog.Logger) (*Broker, error) {
	cfg := replica.cfg
	// The system may have chosen the ports.
	cfg.KafkaAddr, cfg.AdminAddr = withPort(cfg.KafkaAddr, replica.KafkaAddr()), withPort(cfg.AdminAddr, replica.AdminAddr())
	cfg.CatalogAddr = withPort(cfg.CatalogAddr, replica.CatalogAddr())
	if err := errors.Join(replica.stagePromote(ctx), replica.Close()); err != nil {
		return nil, fmt.Errorf("promote: %w; start the read replica again, and run 'tidewater replica promote' again", err)
	}
	return Open(ctx, cfg, log)
}

// withPort returns the address at which a server listens if the configured one has port 0.
func withPort(configured, listening string) string {
	if _, port, _ := net.SplitHostPort(configured); port == "0" {
		return listening
	}
	return configured
}

// promotedOffsetsComponent commits the offsets that groups had on the read replica, before the
// first client of the promoted cluster comes.
func (b *Broker) promotedOffsetsComponent() Component {
	p := b.origin.Promotion
	return Component{Name: "promoted offsets", Absent: p == nil || len(p.Offsets) == 0, Open: func(ctx context.Context) error {
		spec := b.role.coordinatorTopic(cluster.ConsumerOffsetsTopic)
		spec.ReplicationFactor = 1
		if err := b.ensureTopic(ctx, spec); err != nil {
			return err
		}
		return failover.RestoreOffsets(ctx, b.coordinators.Groups, p, b.cfg.DataDir)
	}}
}

// gatherBrokers runs a failover.ClusterExpansion if the read replica of p had other brokers.
func (b *Broker) gatherBrokers(p *offline.Promotion) {
	if p.Replica == "" || b.member.Alone() || b.bucket == nil {
		return
	}
	g := &failover.ClusterExpansion{
		Promotion: p, DataDir: b.cfg.DataDir, Member: b.member, Bucket: b.bucket, ReplicationFactor: b.cfg.DefaultReplicationFactor, Log: b.log,
	}
	const name = "promoted brokers"
	b.run(Loop{name, func(ctx context.Context) error {
		ctx, done := context.WithCancel(ctx)
		defer done()
		return retrying(b.log, name, failover.SpreadEvery, func(ctx context.Context) error {
			ended, err := g.Step(ctx)
			if ended {
				done()
			}
			return err
		}).Run(ctx)
	}})
}
