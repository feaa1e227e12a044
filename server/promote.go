package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"tidewater/broker/admin"
	"tidewater/broker/bucket"
	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/recovery/failover"
	"tidewater/recovery/offline"
	"tidewater/tiering/restore"
)

const (
	// promoteCloseTimeout is how long a promoted read replica still answers its clients' requests.
	promoteCloseTimeout = 500 * time.Millisecond
	// promoteGroupsTimeout bounds how long a promote waits for the coordinator of groups.
	promoteGroupsTimeout = 20 * time.Second
)

// loadPromotion finishes a promote in the data directory, and returns the one that made it, nil for
// none. After a promote the broker is no read replica, whatever the configuration says: its command
// line stays valid.
func loadPromotion(cfg *Config, log *slog.Logger) (*offline.Promotion, error) {
	p, err := offline.SwitchToPromoted(cfg.DataDir)
	if p == nil && err == nil {
		if cfg.join, err = offline.SwitchToJoin(cfg.DataDir); cfg.join != nil {
			p = &offline.Promotion{Report: cfg.join.Report}
		}
	}
	if cfg.join != nil && cfg.RPCAddr == "" {
		err = fmt.Errorf("data directory %s belongs to a promoted cluster of several brokers: set --rpc-addr", cfg.DataDir)
	}
	if err != nil || !cfg.Replica {
		return p, err
	}
	if p != nil {
		cfg.Replica = false
		log.Info("this read replica was promoted; it runs as the writable cluster", "incarnation", p.Report.Restore.Incarnation)
		return p, nil
	}
	if offline.PromoteInterrupted(cfg.DataDir) {
		log.Warn("a promote was interrupted, and the source accepts no more records; run 'tidewater replica promote' again")
	}
	id, _, err := datadir.LoadIdentity(cfg.DataDir)
	if err == nil && id.InBucket && !id.Rehearsal {
		err = fmt.Errorf("data directory %s belongs to the writable cluster %s: choose another --data-dir, "+
			"or if that cluster was replaced, run 'tidewater replica failback' on the directory first", cfg.DataDir, id.Cluster)
	}
	return nil, err
}

// promoteStop returns bucket.Config.Stop and SaveStop for a data directory.
func promoteStop(dir string, id datadir.Identity) (stop restore.Step, save func(restore.Step) error, err error) {
	saved, err := datadir.LoadStop(dir, &id)
	if saved.Step > 0 {
		stop = restore.Step{Number: saved.Step, Action: restore.Stop, ExpiresMs: saved.ExpiresMs}
	}
	return stop, func(s restore.Step) error { return datadir.Stop{Step: s.Number, ExpiresMs: s.ExpiresMs}.Save(dir, &id) }, err
}

// promoteFunc returns how a broker is promoted, nil unless it is a read replica.
func promoteFunc(b *Broker) failover.PromoteFunc {
	if !b.cfg.Replica {
		return nil
	}
	return func(ctx context.Context, o offline.PromoteOptions, progress func(string)) (*offline.PromoteReport, error) {
		if len(b.cfg.ReplicaTopics) > 0 {
			return nil, errors.New("this read replica follows only the topics in replica-topics, but a promote takes over the whole source: " +
				"start all its brokers without replica-topics, and promote it then")
		}
		if b.network != nil {
			if err := b.roles.AnnouncePromote(ctx, otherAddrs(b)); err != nil {
				return nil, err
			}
		}
		cfg := b.cfg.restoreConfig(pinnedStore(b), b.replica.SourceID(), b.log)
		return offline.Promote(ctx, cfg, o, progress)
	}
}

// adminPromotion is what the admin address does about promotes.
func adminPromotion(b *Broker) admin.Promotion {
	return admin.Promotion{
		Begin: func(decode admin.Decode) error {
			o := offline.PromoteOptions{Wait: offline.PromoteWaitDefault}
			if err := decode(&o); err != nil {
				return fmt.Errorf("%w: %w", cluster.ErrInvalidRequest, err)
			}
			if err := checkWritable(b); err != nil {
				return err
			}
			return b.Promotion.Begin(o)
		},
		Status: func() any { return b.Promotion.Status() },
		Cancel: func(ctx context.Context) (bool, error) {
			if b.bucket == nil || b.readsOnly() {
				return false, fmt.Errorf("%w: this broker is not the source of a read replica: set --admin to a broker of the source",
					cluster.ErrInvalidRequest)
			}
			resumed, err := b.bucket.Resume(ctx)
			if errors.Is(err, bucket.ErrPromoting) {
				err = fmt.Errorf("%w: %w", cluster.ErrInvalidRequest, err)
			}
			return resumed, err
		},
	}
}

// OpenPromoted closes a read replica, and opens the promoted cluster on its data directory and at
// its addresses. Call it when replica.Promotion.Restored() is closed.
func OpenPromoted(ctx context.Context, replica *Broker, log *slog.Logger) (*Broker, error) {
	cfg := replica.cfg
	// The system may have chosen the ports.
	cfg.KafkaAddr, cfg.AdminAddr = withPort(cfg.KafkaAddr, replica.KafkaAddr()), withPort(cfg.AdminAddr, replica.AdminAddr())
	cfg.CatalogAddr = withPort(cfg.CatalogAddr, replica.CatalogAddr())
	if err := errors.Join(stagePromotion(ctx, replica), replica.Close()); err != nil {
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

// stagePromotion disconnects the clients of a read replica, and saves what the promoted cluster
// needs of it.
func stagePromotion(ctx context.Context, b *Broker) error {
	b.ready.Store(false)
	if join := b.Promotion.Join(); join != nil {
		return join.Stage(b.cfg.DataDir)
	}
	closing, stop := context.WithTimeout(ctx, promoteCloseTimeout)
	defer stop()
	if err := b.kafka.Close(closing); err != nil {
		return err
	}
	p := offline.Promotion{Report: *b.Promotion.Status().Report}
	p.Report.Promoted = time.Now().UTC()
	v := b.controller.View()
	p.Report.OwnAccess = len(v.Credentials()) > 0 || len(v.Rules().All()) > 0
	if p.Report.Brokers = len(v.Brokers()); p.Report.Brokers > 1 && b.network != nil {
		p.Replica = b.identity.Cluster
		// The first announcement may be long ago. Brokers that are down must not delay the promote.
		announcing, stop := context.WithTimeout(ctx, promoteCloseTimeout)
		defer stop()
		_ = b.roles.AnnouncePromote(announcing, otherAddrs(b)) // it is too late to give way
	}
	// A signal must not cost the groups their offsets.
	reading, stop := context.WithTimeout(context.WithoutCancel(ctx), promoteGroupsTimeout)
	defer stop()
	replicaGroups(b).SaveOffsets(reading, &p)
	return p.Stage(b.cfg.DataDir)
}

// restoreOffsets returns the step of a start that commits the offsets which groups had on the read
// replica. p is nil unless a promote made the data directory.
func restoreOffsets(b *Broker, p *offline.Promotion) func(context.Context) error {
	return func(ctx context.Context) error {
		if p == nil || len(p.Offsets) == 0 {
			return nil
		}
		spec := b.coordinatorTopic()
		spec.Name, spec.ReplicationFactor = cluster.ConsumerOffsetsTopic, 1
		if _, err := b.topics.CreateTopic(ctx, spec, false); err != nil && !errors.Is(err, cluster.ErrTopicExists) {
			return fmt.Errorf("create %s: %w", spec.Name, err)
		}
		committing, stop := context.WithTimeout(ctx, promoteGroupsTimeout)
		defer stop()
		failover.RestoreOffsets(committing, b.coordinators.Groups, p)
		if err := ctx.Err(); err != nil {
			return err // the next start tries again
		}
		return p.Save(b.cfg.DataDir)
	}
}

// refuseFounding returns why this broker must not found a cluster, nil if it may.
func (c *Config) refuseFounding() error {
	if c.Replica || c.Bucket == "" {
		return nil
	}
	return offline.RefuseFounding(c.DataDir)
}

// checkFounding refuses a start that would put a new cluster into the bucket after a failback. It
// runs before the start changes the data directory. With seeds, the Joiner refuses instead.
func checkFounding(cfg *Config) error {
	refusal := cfg.refuseFounding()
	if refusal == nil {
		return nil
	}
	id, _, err := datadir.LoadIdentity(cfg.DataDir)
	if err != nil {
		return err
	}
	if !id.Known() && len(cfg.SeedAddrs()) == 0 {
		return refusal
	}
	// A read replica has founded a cluster of its own, which a writable broker would put into the
	// bucket. A restore and a promote make a later incarnation.
	if m := id.Membership(); m != nil && m.Founder && id.Incarnation == 1 && !id.InBucket && !id.Rehearsal {
		return fmt.Errorf("data directory %s has belonged to a read replica since its failback, so this broker does not found a new cluster: "+
			"run 'tidewater replica' on it; to join the running cluster through seeds, use an empty data directory; "+
			"if you do want a new, empty cluster, move the failback-N folders out of the directory", cfg.DataDir)
	}
	return nil
}

// checkWritable fails if the cluster that an earlier promote made has been stopped or replaced.
func checkWritable(b *Broker) error {
	s := b.Promotion.Status()
	if s.State != failover.PromotionDone || b.bucket == nil {
		return nil
	}
	switch {
	case b.bucket.Fenced():
		return fmt.Errorf("%w: nothing was done: this cluster was promoted %s, but a later promote or restore has fenced it; "+
			"to make it writable again, stop it, run 'tidewater replica failback', start 'tidewater replica', and promote that",
			cluster.ErrInvalidRequest, s.Report.When())
	case b.bucket.Stopped():
		return fmt.Errorf("%w: nothing was done: this cluster was promoted %s, but the promote of another replica has stopped its writes; "+
			"'tidewater cluster status' says how to go on", cluster.ErrInvalidRequest, s.Report.When())
	}
	return nil
}
