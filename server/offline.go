package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"tidewater/broker/access"
	"tidewater/broker/bucket"
	"tidewater/broker/cluster"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/replicas"
	"tidewater/broker/replicas/datadir"
	"tidewater/broker/tables"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/recovery/offline"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// Restore makes an empty data directory continue a cluster from its bucket; see offline.Restore.
// report may be nil; see offline.RestoreConfig.Report.
func Restore(ctx context.Context, cfg Config, opts offline.RestoreOptions,
	report func(*offline.RestoreReport) error) (*offline.RestoreReport, error) {
	if cfg.Bucket == "" {
		return nil, errors.New("bucket is not set: a restore reads the cluster from its bucket")
	}
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	buckets, err := OpenBuckets(cfg, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, err
	}
	// A restore fences the cluster that it finds. It must not follow a move to a bucket that the
	// operator did not name. It also copies paths of tables, so it fails if the bucket switches.
	store := buckets.Configured()
	if !cfg.storeFollows {
		if store, err = buckets.Stayed(ctx); err != nil {
			return nil, fmt.Errorf("restore from %s: %w", cfg.Bucket, err)
		}
	}
	id, err := cfg.SourceID()
	if err != nil {
		return nil, err
	}
	r := cfg.restoreConfig(store, id, slog.Default())
	r.RestoreOptions, r.Report = opts, report
	return offline.Restore(ctx, r)
}

// restoreConfig says how the cluster id is restored into this broker's data directories.
func (c *Config) restoreConfig(store objstore.Store, id [16]byte, log *slog.Logger) offline.RestoreConfig {
	keys := access.Keys{File: c.MetadataKeyFile, Log: log}
	return offline.RestoreConfig{
		Dirs: c.dataDirs(), Bucket: c.Bucket, Store: store, ClusterID: id, Keys: keys.Ring, Topics: bucket.ReadTopics, FenceTables: c.fenceTables,
		Tables: c.rewindTables, CacheBytes: c.CacheBytes, Authorization: c.Authorization, Discarded: bucket.ReadDiscarded, Defaults: c.fileDefaults(),
	}
}

// fenceTables takes the tables of every topic over from a broker that may still run: from then on
// it commits nothing to them. It is offline.RestoreConfig.FenceTables.
func (c *Config) fenceTables(ctx context.Context, store objstore.Store, l manifest.Layout, blob []byte) error {
	v, err := cluster.DecodeView(blob)
	if err != nil {
		return fmt.Errorf("read cluster metadata: %w", err)
	}
	bucket, err := objstore.Parse(c.Bucket)
	if err != nil {
		return fmt.Errorf("bucket: %w", err)
	}
	return tables.TakeOver(ctx, &bucket, store, l, v.Topics())
}

// rewindTables is offline.RestoreConfig.Tables.
func (c *Config) rewindTables(store objstore.Store, plan *restore.Plan) (offline.Tables, error) {
	v, err := cluster.DecodeView(plan.Blob)
	if err != nil {
		return nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	bucket, err := objstore.Parse(c.Bucket)
	if err != nil {
		return nil, fmt.Errorf("bucket: %w", err)
	}
	return &tables.Rewind{Bucket: &bucket, Store: store, Layout: plan.Layout, Topics: v.Topics()}, nil
}

// Failback frees the data directories of a stopped broker whose cluster was replaced; see
// offline.Failback.
func Failback(ctx context.Context, cfg Config, log *slog.Logger) (*offline.FailbackReport, error) {
	store, err := openStore(cfg)
	if err != nil {
		return nil, err
	}
	return offline.Failback(ctx, offline.FailbackConfig{Dirs: cfg.dataDirs(), Store: store, Log: log})
}

// PlanRecovery plans how a stopped broker continues after a majority is lost for good; see
// offline.PlanRecovery.
func PlanRecovery(ctx context.Context, cfg Config, lost []int32, log *slog.Logger) (*offline.Recovery, error) {
	if err := cfg.Validate(); err != nil {
		return nil, err
	}
	recover := offline.RecoverConfig{Dirs: cfg.dataDirs(), Lost: lost, Log: log}
	if cfg.Bucket != "" {
		var err error
		if recover.Bucket, err = openStore(cfg); err != nil {
			return nil, err
		}
	}
	recover.Connect = func(id *datadir.Identity) (cluster.Peers, func() error, error) {
		between, err := cfg.PeerConfig(cfg.NodeID, id, log)
		if err != nil {
			return nil, nil, err
		}
		between.Addr = "127.0.0.1:0" // no other broker shall connect to this command
		between.ClusterID = func() [16]byte { return id.ClusterID }
		n, err := peer.Open(between)
		if err != nil {
			return nil, nil, err
		}
		return rpc.Advised{Network: n, CA: cfg.RPCCA}, n.Close, nil
	}
	return offline.PlanRecovery(ctx, recover)
}

// loadPlans reads what a command on the stopped broker has planned for this start. known says
// whether the data directory belongs to a cluster.
func (b *Broker) loadPlans(known bool) (err error) {
	if !known {
		if err := offline.DropRestorePlan(b.cfg.DataDir); err != nil {
			return err
		}
	}
	if b.restored, err = offline.LoadRestorePlan(b.cfg.DataDir); err != nil {
		return err
	}
	b.recovery, err = offline.LoadRecoveryPlan(b.cfg.DataDir)
	return err
}

// finishRestore imports the old cluster's metadata into a controller that was bootstrapped for it.
// It continues an import that was cut off.
func (b *Broker) finishRestore(ctx context.Context) error {
	if !b.controller.View().Restoring() {
		return nil
	}
	if b.restored == nil {
		return fmt.Errorf("the restore in data directory %s is not finished, but its plan %s is missing: restore again, into an empty directory",
			b.cfg.DataDir, offline.RestoreFile)
	}
	from, locked, err := b.restored.View(b.keys.Ring())
	if err != nil {
		return err
	}
	if len(locked) > 0 {
		b.log.Warn("restored users need a new password ('tidewater user set NAME')", "users", strings.Join(locked, ", "))
	}
	if from.RequiresLogin() && b.cfg.OpenToAll() {
		b.log.Warn("the lost cluster required a login, but this broker accepts clients without one; " +
			"set kafka-security, sasl-users-file and authorization as they were")
	}
	if err := b.register(ctx, nil); err != nil { // the import places replicas on registered brokers
		return err
	}
	o := b.restored.ImportOptions()
	if o.Inherited = cluster.Inherited(from, b.cfg.fileDefaults()); len(o.Inherited) > 0 {
		b.log.Info("cluster-wide properties keep the defaults of the old cluster; they override kafka-properties ('tidewater cluster properties')",
			"properties", o.Inherited)
	}
	return b.controller.Import(ctx, from, o)
}

// restoreAgain is the pause between checks whether the groups are loaded.
const restoreAgain = 100 * time.Millisecond

// forgetRestore deletes the restore's plan once every partition in it has begun. Before that, it
// lowers the offsets of consumer groups to the ends of the logs, and to 0 in topics that were not
// in the bucket and start empty. Consumers wait for the lowered offsets, but not for partitions
// that cannot begin.
func (b *Broker) forgetRestore() error {
	if b.restored == nil {
		return nil
	}
	// This comes first: a partition that begins during the next checks may not be loaded yet.
	begun := b.restored.Begun(func(id record.PartitionID) (cluster.Leadership, bool) {
		h, err := b.parts.Get(id)
		if err != nil {
			// A replica that is set aside needs the plan when it opens at last.
			p := b.controller.View().PartitionOf(id)
			return cluster.Leadership{}, p != nil && slices.Contains(p.Nodes(), b.cfg.NodeID)
		}
		return cluster.Leadership(h.Leadership()), true
	})
	loaded := b.coordinators.GroupsLoaded() == nil && !b.coordinators.KnowsPast()
	if lowered := b.coordinators.Groups.LowerOffsets(b.restored.LogEnd(b.controller.View())); !loaded || !lowered {
		time.AfterFunc(restoreAgain, b.wakeController)
		return nil
	}
	if !begun {
		return nil
	}
	if err := b.restored.Remove(); err != nil {
		return err
	}
	b.restored = nil
	return nil
}

// reform applies a recovery to the journals, before any group starts.
func reform(plan *offline.RecoveryPlan, dirs *replicas.Dirs, log *slog.Logger) error {
	var journals []offline.OpenJournal
	for _, j := range dirs.Journals() {
		journals = append(journals, offline.OpenJournal(j))
	}
	return plan.Reform(journals, log)
}

// finishRecovery commits the recovery to the controller's log, and saves the new membership.
func (b *Broker) finishRecovery(ctx context.Context) error {
	if b.recovery == nil {
		return nil
	}
	for {
		err := b.controller.Recover(ctx, b.recovery.Command())
		if err == nil {
			break
		}
		if b.network == nil || ctx.Err() != nil || errors.Is(err, cluster.ErrUnknownBroker) {
			return fmt.Errorf("recover from a lost majority: %w", err)
		}
		b.log.Warn("the controller does not accept the recovery yet; retrying", "error", err)
		select {
		case <-time.After(againAfter):
		case <-ctx.Done():
		}
	}
	if err := b.saveMembership(b.member); err != nil {
		return err
	}
	if err := b.recovery.Remove(); err != nil {
		return err
	}
	b.log.Warn("recovered from a lost majority", "lost", b.recovery.Command().Lost, "partitions", len(b.recovery.Command().Partitions))
	b.recovery = nil
	return nil
}

// stillPlaced asks the other brokers, before any group starts, whether the cluster has removed
// this one.
func (b *Broker) stillPlaced(ctx context.Context, m *cluster.Membership) error {
	if b.network == nil || b.recovery != nil {
		return nil
	}
	addrs := b.cfg.SeedAddrs()
	for _, o := range m.Members {
		if o.Addr != "" && !slices.Contains(addrs, o.Addr) {
			addrs = append(addrs, o.Addr)
		}
	}
	addrs = slices.DeleteFunc(addrs, func(addr string) bool { return addr == b.rpcAdvertised() })
	return cluster.StillPlaced(ctx, rpc.Advised{Network: b.network, CA: b.cfg.RPCCA}, addrs, b.registration(), m.Replica, placeTimeout)
}

// placeTimeout bounds how long a start waits for brokers that do not answer.
const placeTimeout = 2 * time.Second
