package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"time"

	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/objstore"
	"tidewater/readreplica/mirror"
	"tidewater/recovery/failover"
	"tidewater/recovery/offline"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

const (
	// spreadEvery is the pause between two checks whether a promoted cluster can get more replicas.
	spreadEvery = 250 * time.Millisecond
	// spreadFor is for how long after the promote that is checked. Later moves would surprise an
	// operator, and undo the replication factors that were set since.
	spreadFor = 24 * time.Hour
	// joinEvery is how often a starting broker checks whether its read replica was promoted.
	joinEvery = 2 * time.Second
	// replicationDefault is how many replicas a topic has when nothing says.
	replicationDefault = 3
)

// otherAddrs returns the addresses of the other brokers, as far as this one knows them.
func otherAddrs(b *Broker) []string {
	addrs := b.cfg.SeedAddrs()
	if m := b.identity.Membership(); m != nil {
		for _, o := range m.Members {
			addrs = append(addrs, o.Addr)
		}
	}
	if b.controller != nil {
		for _, o := range b.controller.View().Brokers() {
			addrs = append(addrs, o.RPCAddr)
		}
	}
	slices.Sort(addrs)
	return slices.DeleteFunc(slices.Compact(addrs), func(addr string) bool { return addr == "" || addr == b.rpcAdvertised() })
}

// checkRoles refuses a start that would mix read replicas and writable brokers in one cluster. A
// writable broker asks only until it is sure of its cluster.
func checkRoles(ctx context.Context, b *Broker) error {
	sure := b.identity.InBucket || b.identity.Known() && b.cfg.Bucket == "" || b.cfg.join != nil
	if b.network == nil || sure && !b.cfg.Replica {
		return nil
	}
	return b.roles.Check(ctx, otherAddrs(b))
}

// joinFunc returns how a broker of a read replica finds out that another one was promoted, nil if
// it has no other brokers.
func joinFunc(b *Broker) failover.JoinFunc {
	if !b.cfg.Replica || b.cfg.RPCAddr == "" {
		return nil
	}
	return func(ctx context.Context) (*offline.Join, error) {
		return offline.FindJoin(ctx, b.bucket.Store(), b.replica.Layout(), b.identity.Cluster)
	}
}

// openOrJoin is Open for a broker of a read replica. If the replica is promoted while this broker
// is down or starts, its cluster has no majority and the start would never end. So it watches the
// bucket meanwhile, and joins the promoted cluster instead.
func openOrJoin(ctx context.Context, cfg Config, log *slog.Logger) (*Broker, error) {
	cfg.watchesJoin = true
	id, _, err := datadir.LoadIdentity(cfg.DataDir)
	if err != nil || !id.Known() || id.InBucket {
		return Open(ctx, cfg, log)
	}
	store, err := openStore(cfg)
	if err != nil {
		return nil, err
	}
	opening, stop := context.WithCancel(ctx)
	var join *offline.Join
	var watching sync.WaitGroup
	watching.Go(func() {
		if join = awaitJoin(opening, &cfg, store, id.Cluster); join != nil {
			stop()
		}
	})
	b, err := Open(opening, cfg, log)
	stop()
	watching.Wait()
	if err == nil || join == nil || ctx.Err() != nil {
		return b, err
	}
	if err := join.Stage(cfg.DataDir); err != nil {
		return nil, err
	}
	return Open(ctx, cfg, log)
}

// awaitJoin returns the Join for a read replica, or nil when the context ends. It ignores errors:
// the start reads the same bucket, and reports them.
func awaitJoin(ctx context.Context, cfg *Config, store objstore.Store, replica string) *offline.Join {
	for {
		if source, err := mirror.Find(ctx, store, cfg.Bucket, cfg.ReplicaOf); err == nil {
			if join, _ := offline.FindJoin(ctx, store, source, replica); join != nil {
				return join
			}
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(joinEvery):
		}
	}
}

// checkLeftBehind refuses the start of a writable broker whose read replica was promoted while it
// was down. It would put the replica's own cluster into the bucket, and wait for ever for a
// majority. Errors are ignored: the start reads the same files and bucket, and reports them.
func checkLeftBehind(ctx context.Context, cfg *Config) error {
	if cfg.Replica || cfg.RPCAddr == "" || cfg.Bucket == "" {
		return nil
	}
	id, _, err := datadir.LoadIdentity(cfg.DataDir)
	if err != nil || !id.Known() || id.InBucket {
		return nil
	}
	store, err := openStore(*cfg)
	if err != nil {
		return nil
	}
	ctx, stop := context.WithTimeout(ctx, connectTimeout)
	defer stop()
	sources, _ := restore.Clusters(ctx, store, "")
	for _, source := range sources {
		if join, _ := offline.FindJoin(ctx, store, manifest.Layout{ClusterID: source}, id.Cluster); join != nil {
			return fmt.Errorf("data directory %s belongs to a read replica that was promoted while this broker was down: "+
				"start it once with 'tidewater replica', which joins the promoted cluster", cfg.DataDir)
		}
	}
	return nil
}

// gatherBrokers lets the other brokers of the promoted read replica join this one, and gives them
// replicas. It does nothing unless p has other brokers, and ends after spreadFor at the latest.
// After a crash, the next start continues.
func gatherBrokers(b *Broker, p *offline.Promotion) {
	if p == nil || p.Replica == "" || b.network == nil || b.bucket == nil {
		return
	}
	g := &gathering{b: b, p: p}
	b.run("promoted brokers", func(ctx context.Context) error {
		ctx, done := context.WithCancel(ctx)
		defer done()
		return retrying(b.log, "promoted brokers", spreadEvery, func(ctx context.Context) error {
			ended, err := g.step(ctx)
			if ended {
				done()
			}
			return err
		}).Run(ctx)
	})
}

// gathering is the state of gatherBrokers.
type gathering struct {
	b         *Broker
	p         *offline.Promotion
	published bool
	idle      *cluster.View // the newest view in which no move could begin
}

// step begins the moves that are possible, and reports whether it need not be called again.
func (g *gathering) step(ctx context.Context) (ended bool, _ error) {
	b, p := g.b, g.p
	if !g.published {
		join := offline.Join{Replica: p.Replica, Addr: b.rpcAdvertised(), Report: p.Report}
		if err := join.Publish(ctx, b.bucket.Store(), b.bucket.Layout()); err != nil {
			return false, err
		}
		g.published = true
	}
	v, late := b.controller.View(), time.Since(p.Report.Promoted) > spreadFor
	if p.Spread || v == g.idle && !late {
		return p.Spread, nil
	}
	internal := min(p.Report.Brokers, replicationDefault)
	want := internal
	if b.cfg.DefaultReplicationFactor > 0 {
		want = min(p.Report.Brokers, int(b.cfg.DefaultReplicationFactor))
	}
	switch moves, done := failover.PlanSpread(v, want, internal, p.Report.Promoted); {
	case done:
		b.log.Info("the brokers of the promoted read replica have joined", "replicas", want)
	case late:
		b.log.Warn("some partitions still lack replicas after the promote; when all brokers have joined, run 'tidewater partition replicas N --all'",
			"replicas", want, "brokers", len(v.Brokers()), "promoted", p.Report.Promoted)
	case len(moves) == 0:
		g.idle = v
		return false, nil
	default:
		errs, err := b.controller.AlterReassignments(ctx, moves)
		return false, errors.Join(append(errs, err)...)
	}
	saved := *p
	saved.Spread = true
	err := saved.Save(b.cfg.DataDir)
	return err == nil, err
}
