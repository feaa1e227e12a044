package server

import (
	"context"
	"fmt"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/coordination"
	"tidewater/broker/coordinator/group"
	"tidewater/broker/kafka"
	"tidewater/broker/replicas/datadir"
	"tidewater/broker/tables"
	"tidewater/internal/loop"
	"tidewater/internal/record"
	"tidewater/readreplica"
	"tidewater/readreplica/mirror"
	"tidewater/recovery/failover"
)

// followEvery is how often a read replica looks for news.
const followEvery = 250 * time.Millisecond

// openReplica finds the cluster that a read replica follows, and reads it once.
func (b *Broker) openReplica(ctx context.Context) error {
	if !b.cfg.Replica {
		return nil
	}
	layout, err := mirror.Find(ctx, b.bucket.Store(), b.cfg.Bucket, b.cfg.ReplicaOf)
	if err != nil {
		return err
	}
	if b.network == nil {
		err = b.register(ctx, nil) // topics are placed on brokers that are known
	} else {
		b.roles.SetSource(cluster.FormatID(layout.ClusterID))
		err = checkRoles(ctx, b)
	}
	if err != nil {
		return err
	}
	spool, err := readreplica.OpenSpool(b.disk, datadir.SpoolDir)
	if err != nil {
		return err
	}
	b.replica, err = mirror.Open(ctx, mirror.Config{
		Node: b.cfg.NodeID, Bucket: b.cfg.Bucket, Topics: b.cfg.ReplicaTopics, Users: b.source, Controller: b.controller, Stop: b.cancel, Log: b.log,
		GroupsBytesMax: b.cfg.Memory / 8,
		Source:         readreplica.Config{Store: b.bucket.Store(), Layout: layout, Cache: b.bucket.Cache(), MemoryMax: b.cfg.Memory / 4, Spool: spool},
		Session: func(node int32) (uint64, bool) {
			if node == b.cfg.NodeID || b.network == nil {
				return b.identity.Session, node == b.cfg.NodeID
			}
			return b.network.Up(node)
		},
	})
	if err != nil {
		return err
	}
	// The topics are there when clients come. With other brokers, the controller may have no leader
	// yet: the loop tries again then.
	if err := b.replica.Sync(ctx); err != nil && b.network == nil {
		return fmt.Errorf("follow cluster %s: %w", cluster.FormatID(layout.ClusterID), err)
	}
	return serveSourceTables(b)
}

// runReplica starts the loops of a read replica.
func runReplica(b *Broker) {
	b.loop("follow", followEvery, b.replica.Step)
	b.loop("followed topics", followEvery, b.replica.Sync)
	b.loop("followed groups", followEvery, b.replica.FollowGroups)
	b.run("followed leaders", func(ctx context.Context) error { return loop.Every(ctx, mirror.LeadersEvery, b.replica.Leaders.Update) })
	b.run("promotion", b.Promotion.Run)
}

// serveSourceTables serves the source's tables at catalog-addr, read-only.
func serveSourceTables(b *Broker) error {
	if b.cfg.CatalogAddr == "" {
		return nil
	}
	doors, err := b.kafkaListeners()
	if err != nil {
		return err
	}
	catalog, err := tables.ReadOnlyCatalog(tables.Config{
		Node: b.cfg.NodeID, Log: b.log, Layout: b.replica.Layout(), Security: b.catalogSecurity(&doors[0]),
		Place: func() tables.Place { return tablePlace(b) }, AwaitMove: b.buckets.Await,
		View: b.replica.SourceView, Settings: b.controller.Settings,
	})
	if err != nil {
		return err
	}
	return b.serve("catalog", "catalog-addr", b.cfg.CatalogAddr, doors[0].TLS, catalog)
}

// followedTopics returns what the Kafka API needs to know of the topics that a broker follows.
func followedTopics(b *Broker) kafka.Followed {
	if b.replica == nil {
		return kafka.Followed{}
	}
	return kafka.Followed{Leader: b.replica.Leaders.Of, Properties: b.replica.Properties}
}

// ledPartition returns a followed partition if this broker leads it.
func ledPartition(b *Broker, id record.PartitionID, p *readreplica.Partition) (kafka.Partition, error) {
	log, err := b.replica.Leaders.Log(id, p)
	if err != nil {
		return nil, err
	}
	return log, nil
}

// anyPartition is Broker.Partition for the broker's own use: it also returns a followed partition
// that another broker leads.
func anyPartition(b *Broker, id record.PartitionID) (kafka.Partition, error) {
	if b.replica != nil {
		if p := b.replica.Partition(id); p != nil {
			return p, nil
		}
	}
	return b.Partition(id)
}

// sourceOfGroups returns coordination.Config.Source. Clients come after openReplica.
func sourceOfGroups(b *Broker) *coordination.Source {
	if !b.cfg.Replica {
		return nil
	}
	return &coordination.Source{
		Inherited: func(name string) group.Inheritance { return b.replica.Inherited(name) },
		Followed: func(topic string, partition int32) (group.FollowedLog, bool) {
			return b.replica.FollowedLog(topic, partition)
		},
		LostFrom: func(topic string, partition int32, epoch record.LeaderEpoch) (record.Offset, bool) {
			return b.replica.LostFrom(topic, partition, epoch)
		},
	}
}

// replicaGroups returns the groups of a read replica.
func replicaGroups(b *Broker) *failover.Groups {
	g := &failover.Groups{Node: b.cfg.NodeID, Here: b.coordinators.Groups, View: b.controller.View, Leader: b.coordinators.LeaderOf}
	if b.network != nil {
		g.Network = b.network
	}
	return g
}
