package server

import (
	"context"
	"time"

	"tidewater/broker/admin"
	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/broker/coordinatorhost"
	"tidewater/broker/kafka"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/replicas/datadir"
	"tidewater/broker/tables"
	"tidewater/console"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
	"tidewater/readreplica"
	"tidewater/readreplica/follower"
	"tidewater/recovery/failover"
	"tidewater/recovery/offline"
)

// This file has the wiring that only a read replica has. Except for the components and
// sourceGroups, its methods need an open source.

// followEvery is how often a read replica looks for news.
const followEvery = 250 * time.Millisecond

// sourceComponent follows the source's bucket, and runs promotes.
func (b *Broker) sourceComponent() Component {
	return Component{
		Name: "source", Open: b.openSource,
		Calls: func(n *peer.Network) { n.Handle(rpc.GroupOffsets.Answer(b.failover().Groups.Answer)) },
		Loops: func() []Loop {
			return []Loop{
				retrying(b.log, "follow", followEvery, b.replica.Step),
				retrying(b.log, "followed topics", followEvery, b.replica.Sync),
				retrying(b.log, "followed groups", followEvery, b.replica.FollowGroups),
				periodic("followed leaders", follower.LeadersEvery, b.replica.Leaders.Update),
				{"promotion", b.Promotion.Run},
			}
		},
		Metrics:  func() metrics.Collector { return b.replica.Metrics() },
		Problems: func() []admin.Source { return []admin.Source{{Kind: admin.ProblemReplica, Find: b.replica.Problems}} },
		Kafka: func(cfg *kafka.Config) {
			cfg.Followed = kafka.FollowedTopics{Leader: b.replica.Leaders.Of, Properties: b.replica.Properties}
		},
		Console: func(c *console.Cluster) { c.ReadReplica, c.Source = true, cluster.FormatID(b.replica.SourceID()) },
	}
}

// openSource finds the cluster that a read replica follows, and reads it once.
func (b *Broker) openSource(ctx context.Context) error {
	layout, err := follower.Find(ctx, b.bucket.Store(), b.cfg.Bucket, b.cfg.ReplicaOf)
	if err != nil {
		return err
	}
	if b.member.Alone() {
		err = b.member.Register(ctx, nil) // topics are placed on brokers that are known
	} else {
		b.roles.SetSource(cluster.FormatID(layout.ClusterID))
		err = b.roles.Check(ctx, b.member.OtherAddrs())
	}
	if err != nil {
		return err
	}
	spool, err := readreplica.OpenSpool(b.dirs[0].Disk, datadir.SpoolDir)
	if err != nil {
		return err
	}
	b.replica, err = follower.Open(ctx, follower.Config{
		Node: b.cfg.NodeID, Bucket: b.cfg.Bucket, Topics: b.cfg.ReplicaTopics, Users: b.role.sourceUsers, Controller: b.controller,
		Stop: b.cancel, Log: b.log, Memory: b.memory,
		Source: readreplica.Config{Store: b.bucket.Store(), Layout: layout, Cache: b.bucket.Cache(), Spool: spool},
		Session: func(node int32) (uint64, bool) {
			if node == b.cfg.NodeID || b.member.Alone() {
				return b.identity.Session, node == b.cfg.NodeID
			}
			return b.member.Network.Up(node)
		},
	})
	if err != nil {
		return err
	}
	// The topics are there when clients come. A failure must not end the start, because its cause may
	// end only in a running broker: an election, or a topic's deletion. The loop retries and logs it.
	_ = b.replica.Sync(ctx)
	return nil
}

// replicaCatalogComponent serves the source's tables, read-only.
func (b *Broker) replicaCatalogComponent() Component {
	var catalog *tables.ReadOnly
	return Component{
		Name: "source catalog", Absent: b.cfg.CatalogAddr == "",
		Open: func(context.Context) error {
			cfg, door, err := b.catalogConfig(b.replica.Layout(), b.replica.SourceView)
			if err == nil {
				catalog, err = tables.OpenReadOnly(cfg, b.replica.Offsets)
			}
			if err != nil {
				return err
			}
			return b.serve("catalog", b.cfg.CatalogAddr, door.TLS, catalog)
		},
		Loops:    func() []Loop { return []Loop{retrying(b.log, "ages of tables", tables.AgesEvery, catalog.CheckAges)} },
		Metrics:  func() metrics.Collector { return catalog.Metrics() },
		Problems: func() []admin.Source { return []admin.Source{admin.Timeless(admin.ProblemTable, catalog.Problems)} },
		Admin:    func(c *admin.Cluster) { c.TableAges = catalog.Ages },
	}
}

func (b *Broker) describeReplica() *admin.Role {
	r := admin.RoleOf(admin.RoleReadReplica, b.replica.SourceView())
	r.LagSeconds, r.Promoting = b.replica.Lag().Seconds(), b.Promotion.Status().State == failover.PromotionRunning
	return r
}

// servedByReplica returns a followed partition only if this broker leads it.
func (b *Broker) servedByReplica(id record.PartitionID) (kafka.Partition, error) {
	p := b.replica.Partition(id)
	if p == nil {
		return b.hosted(id)
	}
	log, err := b.replica.Leaders.Log(id, p)
	if err != nil {
		return nil, err
	}
	return log, nil
}

// readableOnReplica also returns a followed partition that another broker leads.
func (b *Broker) readableOnReplica(id record.PartitionID) (kafka.Partition, error) {
	if p := b.replica.Partition(id); p != nil {
		return p, nil
	}
	return b.hosted(id)
}

func (b *Broker) replicaLeader(id record.PartitionID) (int32, record.LeaderEpoch, bool) {
	if node, epoch, ok := b.replica.Leaders.Of(id); ok {
		return node, epoch, true
	}
	return b.hostedLeader(id)
}

// sourceGroups returns coordinatorhost.Config.Source. Clients come after openSource.
func (b *Broker) sourceGroups() *coordinatorhost.Source {
	return &coordinatorhost.Source{
		Inherited: func(name string, w group.WantedOffsets) group.InheritedOffsets { return b.replica.Inherited(name, w) },
		Followed: func(topic string, partition int32) (group.FollowedLog, bool) {
			return b.replica.FollowedLog(topic, partition)
		},
		LostFrom: func(topic string, partition int32, epoch record.LeaderEpoch) (record.Offset, bool) {
			return b.replica.LostFrom(topic, partition, epoch)
		},
	}
}

// failover returns the broker as a promote needs it.
func (b *Broker) failover() *failover.Replica {
	return &failover.Replica{
		DataDir: b.cfg.DataDir, Cluster: b.identity.Cluster, Topics: b.cfg.ReplicaTopics, Member: b.member, Roles: b.roles,
		Groups: &failover.Groups{
			Node: b.cfg.NodeID, Here: b.coordinators.Groups, View: b.controller.View, Leader: b.coordinators.LeaderOf, Network: b.member.Calls(),
		},
	}
}

func (b *Broker) promoteReplica(ctx context.Context, o offline.PromoteOptions, progress func(string)) (*offline.PromoteReport, error) {
	return b.failover().Promote(ctx, b.cfg.restoreConfig(b.pinnedStore(), b.replica.SourceID(), b.log), o, progress)
}

func (b *Broker) findPromoteJoin(ctx context.Context) (*offline.Join, error) {
	return offline.FindJoin(ctx, b.bucket.Store(), b.replica.Layout(), b.identity.Cluster)
}

// stagePromote ends the service of a promoted read replica, and prepares its next start.
func (b *Broker) stagePromote(ctx context.Context) error {
	b.ready.Store(false)
	return b.failover().Stage(ctx, b.Promotion, b.kafka.Close)
}
