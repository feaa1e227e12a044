package server

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/broker/access"
	"tidewater/broker/admin"
	"tidewater/broker/bucket"
	"tidewater/broker/cluster"
	"tidewater/broker/log/multiraft"
	"tidewater/broker/membership"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/limit/memory"
	"tidewater/internal/loop"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
	"tidewater/recovery/failover"
	"tidewater/recovery/offline"
)

const (
	// againAfter is the pause before the changes of a view that failed are tried again.
	againAfter = time.Second
	// restoreAgain is the pause between two checks whether a step after a restore can go on.
	restoreAgain = 100 * time.Millisecond
)

// networkComponent listens for other brokers. A cluster of one broker has no network.
func (b *Broker) networkComponent() Component {
	return Component{
		Name: "network", Open: b.openNetwork,
		Calls: func(n *peer.Network) { n.Handle(rpc.Sign.Answer(membership.AnswerSign)) },
		Metrics: func() metrics.Collector {
			if b.member.Alone() {
				return nil
			}
			return admin.PeerMetrics(b.member.Network.Stats)
		},
		Problems: func() []admin.Source {
			if b.member.Alone() || !b.cfg.RPCAllowPlaintext {
				return nil
			}
			return []admin.Source{{Kind: admin.ProblemSecurity, Find: admin.PlaintextAllowed(b.member.Network.Stats)}}
		},
	}
}

func (b *Broker) openNetwork(ctx context.Context) error {
	listeners, err := b.cfg.Listeners()
	if err != nil {
		return err
	}
	b.member = membership.New(membership.Config{
		Settings: b.cfg.RPCSettings, Node: b.cfg.NodeID, Rack: b.cfg.Rack, Build: b.cfg.Build, Listeners: listeners, Defaults: b.cfg.fileDefaults(),
		Identity: &b.identity, DataDir: b.cfg.DataDir, Promoted: b.origin.Joins, Started: b.began, DownAfter: b.cfg.downAfter, Log: b.log,
	})
	if err := b.member.Listen(ctx); err != nil || b.member.Alone() {
		return err
	}
	// Read replicas and writable brokers must not mix in one cluster. A writable broker asks the others
	// only until it is sure of its cluster.
	b.roles = failover.ServeRoles(b.member.Network, failover.Role{Replica: b.role.follows, Topics: b.cfg.ReplicaTopics}, b.Promotion)
	if sure := b.identity.InBucket || b.identity.Known() && b.cfg.Bucket == "" || b.origin.Joins != nil; sure && !b.role.follows {
		return nil
	}
	return b.roles.Check(ctx, b.member.OtherAddrs())
}

// membershipComponent finds the broker's cluster, and reports to its controller from then on.
func (b *Broker) membershipComponent() Component {
	return Component{
		Name: "membership",
		Open: func(ctx context.Context) error {
			if !b.identity.Known() && b.cfg.Bucket != "" {
				store, err := OpenStore(b.cfg)
				if err != nil {
					return err
				}
				if err := bucket.CheckNew(ctx, store); err != nil {
					return err
				}
			}
			past := b.plans.Past()
			past.JoinOnly, past.CheckFounding = b.origin.JoinOnly, b.origin.CheckFounding
			return b.member.Find(ctx, past)
		},
		Loops: func() []Loop { return []Loop{{"leaders", b.member.Report}} },
	}
}

// controllerComponent is this broker's replica of the controller's group.
func (b *Broker) controllerComponent() Component {
	return Component{
		Name: "controller", Open: b.openController,
		Loops:   func() []Loop { return []Loop{{"controller", b.followController}, {"leaderships", b.followLeaderships}} },
		Metrics: func() metrics.Collector { return admin.ClusterMetrics(b.controller, b.observer()) },
		Problems: func() []admin.Source {
			return []admin.Source{admin.Timeless(admin.ProblemRestore, b.controller.Unfinished)}
		},
	}
}

// openController starts the controller, waits until it knows the cluster, and gives it what a
// recovery or a restore has planned.
func (b *Broker) openController(ctx context.Context) (err error) {
	if b.controller, err = cluster.Open(b.controllerConfig()); err != nil {
		return fmt.Errorf("open controller: %w", err)
	}
	b.member.Controller = b.controller
	b.authenticator = &access.Authenticator{
		Settings: &b.cfg.ClientSettings, Controller: b.controller, Source: b.role.sourceUsers, Attempts: b.attempts, Log: b.log, Lines: b.lines,
	}
	err = b.dirs[0].Host.Start(b.controller.GroupConfig())
	if errors.Is(err, multiraft.ErrMissing) {
		return fmt.Errorf("this broker was removed from its cluster, or lost its journal; to add it again, empty its data directory: %w", err)
	}
	if err != nil {
		return fmt.Errorf("start controller: %w", err)
	}
	if err := b.member.AwaitIdentity(ctx); err != nil {
		return err
	}
	if err := b.plans.CommitRecovery(ctx, b.member); err != nil {
		return err
	}
	successor := offline.Successor{OpenToAll: b.cfg.OpenToAll(), Defaults: b.cfg.fileDefaults()}
	if err := b.plans.ImportMetadata(ctx, b.member, successor); err != nil {
		return err
	}
	if !b.member.Alone() {
		b.controller.Handle(b.member.Network.Handle)
	}
	b.controller.Subscribe(func(_, _ *cluster.View) { b.wakeController() })
	b.run(Loop{"controller checkpoints", b.controller.Run})
	return nil
}

func (b *Broker) controllerConfig() cluster.Config {
	cfg := cluster.Config{
		Node: b.cfg.NodeID, Raft: cluster.HostedBy(b.dataDirs), Dir: b.cfg.DataDir + "/" + datadir.ControllerDir,
		Membership: b.member.Place, Session: b.identity.Session, Seeds: b.cfg.SeedAddrs(),
		DefaultPartitions: b.cfg.DefaultPartitions, DefaultReplicationFactor: b.cfg.DefaultReplicationFactor, Log: b.log,
		DelegationLifetime: b.cfg.DelegationTokenMaxLifetime, DelegationExpiry: b.cfg.DelegationTokenExpiryTime,
		BrokerConfigs: b.cfg.KafkaProperties, EvenAfter: b.cfg.BalanceAfter, NoCatalog: b.cfg.CatalogAddr == "", NoTables: !b.role.tiered,
		CheckCatalogs: b.cfg.CheckCatalogs, CheckPolicy: b.cfg.CheckPolicy, NoBucket: b.cfg.Bucket == "", TierNewTopics: b.role.tiered, Admit: b.dataDirs.Admit,
		UserReplicasMax: memory.ReplicasMax(b.cfg.MemoryBytes()), Exhausted: b.memory.Exhausted, NearlyFull: b.dataDirs.NearlyFull, Readiness: b.canLead,
	}
	if !b.member.Alone() {
		cfg.Peers, cfg.Groups, cfg.Space, cfg.Writers = b.member.Peers(), cluster.GroupsOn(b.dataDirs), b.dataDirs.Space, b.dataDirs.Writers
		cfg.Sizes = func() map[record.PartitionID]int64 {
			if !b.ready.Load() {
				return nil
			}
			return b.partitions.LedBytes()
		}
		if b.bucket != nil {
			cfg.ReachBucket = b.bucket.Reaching
		}
	}
	if b.bucket != nil {
		cfg.Stopped, cfg.Replaced = b.bucket.Stopped, b.bucket.Replaced
	}
	return cfg
}

// observer is what this broker sees itself.
func (b *Broker) observer() cluster.Observer {
	return cluster.Observer{Up: b.member.Up, Leader: b.role.leader}
}

// wakeController makes the controller's loop check the view again. It does not block.
func (b *Broker) wakeController() { loop.Wake(b.change) }

// followLeaderships reports new leaders to the coordinators and the controller. It does not wait
// for followController, which can take a minute to open or remove a large topic.
func (b *Broker) followLeaderships(ctx context.Context) error {
	return b.partitions.Leads.Follow(ctx, func(id record.PartitionID, l multiraft.Leadership) {
		if t := b.controller.View().Topic(id.Topic); t != nil {
			b.coordinators.Follow(t.Name, id, l)
		}
		b.member.LeadershipChanged(id, l)
		b.wakeController()
	})
}

// followController opens and removes partitions when the view changes.
func (b *Broker) followController(ctx context.Context) error {
	applied := record.Index(0)
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-b.change:
		}
		v := b.controller.View()
		if b.partitions.Again() || v.Applied() != applied {
			applied = v.Applied()
			if err := b.partitions.Sync(v); err != nil {
				b.log.Error("failed to open or remove partitions; retrying", "error", err)
				applied = 0
				time.AfterFunc(againAfter, b.wakeController)
			}
			b.member.CheckRegistration(v)
		}
		b.topicFollower.Wake() // after a change of leaders, this broker may have to start or stop a table
		b.transforms.Wake()
		b.links.Wake()
		switch waits, err := b.plans.ForgetRestore(b.cfg.NodeID, b.controller.View, b.partitions, b.coordinators); {
		case waits:
			time.AfterFunc(restoreAgain, b.wakeController)
		case err != nil:
			b.log.Error("failed to clean up after the restore; retrying", "error", err)
			time.AfterFunc(againAfter, b.wakeController)
		}
	}
}
