package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"tidewater/broker/access"
	"tidewater/broker/bucket"
	"tidewater/broker/bucket/moving"
	"tidewater/broker/cluster"
	"tidewater/broker/replicas/datadir"
	"tidewater/broker/tables"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/recovery/offline"
	"tidewater/tiering/check"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// OpenBuckets returns the bucket of cfg, wherever moves have taken it. It makes no request.
func OpenBuckets(cfg Config, log *slog.Logger) (*moving.Buckets, error) {
	return moving.Open(moving.Config{
		Home: moving.Access{
			Bucket: cfg.Bucket, AccessKey: cfg.BucketAccessKey, SecretKey: cfg.BucketSecretKey,
			CatalogAccessKey: cfg.CatalogAccessKey, CatalogSecretKey: cfg.CatalogSecretKey, CatalogEndpoint: cfg.CatalogS3Endpoint,
			CatalogRole: cfg.CatalogRoleARN, CatalogSTS: cfg.CatalogSTSEndpoint,
		},
		KeysFile: cfg.BucketKeysFile, Wrap: cfg.store, Lease: cfg.moveLease, Log: log,
	})
}

// storeOf returns the store that a process with this configuration uses.
func (c *Config) storeOf(buckets *moving.Buckets) objstore.Store {
	if c.storeFollows {
		return buckets.Configured()
	}
	return buckets.Store
}

// OpenStore returns a client for the bucket of cfg that follows its moves. It makes no request.
func OpenStore(cfg Config) (objstore.Store, error) {
	buckets, err := OpenBuckets(cfg, slog.Default())
	if err != nil {
		return nil, err
	}
	return cfg.storeOf(buckets), nil
}

// Audit returns what package check needs to examine the cluster in the bucket of cfg. It makes no
// request. The store refuses writes.
func Audit(cfg Config) (a check.Config, err error) {
	if a.ClusterID, err = cfg.SourceID(); err != nil {
		return a, fmt.Errorf("replica-of: %w", err)
	}
	buckets, err := OpenBuckets(cfg, slog.Default())
	if err != nil {
		return a, err
	}
	reading := objstore.NewReadOnly(buckets, 0)
	a.Store, a.Topics = reading, bucket.CheckedTopics
	a.Tables = func(ctx context.Context, l manifest.Layout, metadata []byte) (map[string]record.TopicID, error) {
		v, err := cluster.DecodeView(metadata)
		if err != nil {
			return nil, fmt.Errorf("read cluster metadata: %w", err)
		}
		current, _ := buckets.Pinned()
		return tables.Folders(ctx, &current.Where, reading, l, v.Topics())
	}
	return a, nil
}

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
	t := tables.Restorer{Bucket: c.Bucket, Window: max(c.RestoreWindow, c.DeleteGrace), RemovalTime: c.removalTime}
	return offline.RestoreConfig{
		Dirs: c.dataDirs(), Bucket: c.Bucket, Store: store, ClusterID: id, Keys: keys.Ring, Topics: bucket.ReadTopics, FenceTables: t.Fence,
		Tables: func(s objstore.Store, plan *restore.Plan) (offline.Tables, error) {
			return t.Rewind(s, plan.Layout, plan.Blob)
		},
		CacheBytes: c.CacheBytes, Authorization: c.Authorization, Discarded: bucket.ReadDiscarded,
		Deleted: bucket.ReadDeleted, Defaults: c.fileDefaults(), HashKeys: c.HashKeyIDs,
	}
}

// Failback frees the data directories of a stopped broker whose cluster was replaced; see
// offline.Failback.
func Failback(ctx context.Context, cfg Config, log *slog.Logger) (*offline.FailbackReport, error) {
	store, err := OpenStore(cfg)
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
		if recover.Bucket, err = OpenStore(cfg); err != nil {
			return nil, err
		}
	}
	recover.Connect = func(id *datadir.Identity) (cluster.Peers, func() error, error) { return cfg.Visit(cfg.NodeID, id, log) }
	return offline.PlanRecovery(ctx, recover)
}
