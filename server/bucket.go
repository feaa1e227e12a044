package server

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"tidewater/broker/access"
	"tidewater/broker/bucket"
	"tidewater/broker/replicas"
	"tidewater/broker/replicas/datadir"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/problem"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
)

const (
	// connectTimeout bounds the first try to take the bucket into use.
	connectTimeout = 5 * time.Second
	// cacheFreeBytesMin is the least disk space that the cache of bucket objects leaves alone.
	cacheFreeBytesMin = 256 << 20
)

// openBucket makes the client and tries the bucket once. If the bucket does not answer, a loop goes
// on trying.
func (b *Broker) openBucket(ctx context.Context) error {
	if b.cfg.Bucket == "" {
		if b.identity.InBucket {
			return fmt.Errorf("cluster %s of data directory %s stores records in a bucket: set --bucket", b.identity.Cluster, b.cfg.DataDir)
		}
		return nil
	}
	cfg, err := b.bucketConfig()
	if err != nil {
		return err
	}
	if b.bucket, err = bucket.Open(cfg); err != nil {
		return err
	}
	b.run("bucket cache", b.bucket.RunCache)
	if b.readsOnly() {
		return nil
	}
	try, stop := context.WithTimeout(ctx, connectTimeout)
	defer stop()
	err = b.bucket.Connect(try)
	// Later steps of the start save the identity again.
	b.identity.InBucket = b.identity.InBucket || b.bucket.Connected()
	if errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
		b.log.Warn("cannot reach the bucket; tiered topics wait for it", "bucket", b.cfg.Bucket, "error", err)
		return nil
	}
	if errors.Is(err, objstore.ErrDenied) && b.identity.InBucket {
		// Its credentials were right once and have ended: what is on the disks is served.
		b.log.Error("the bucket denies access to this broker; tiered topics wait for it", "bucket", b.cfg.Bucket, "error", err)
		return nil
	}
	return err
}

func (b *Broker) bucketConfig() (cfg bucket.Config, err error) {
	total, err := b.disk.Total()
	if err != nil {
		return cfg, fmt.Errorf("open chunk cache: %w", err)
	}
	e := &access.Exporter{Keys: b.keys, Login: b.cfg.LoginOption() != "", Log: b.log}
	cfg = bucket.Config{
		URL: b.cfg.Bucket, Node: b.cfg.NodeID, Boot: b.identity.Boot,
		Layout: manifest.Layout{ClusterID: b.identity.ClusterID, Incarnation: uint32(b.identity.Incarnation)},
		InUse:  b.identity.InBucket, SaveInUse: b.saveInBucket,
		Properties: b.cfg.KafkaProperties, TailEvery: b.cfg.TailEvery, DeleteGrace: b.cfg.DeleteGrace, RestoreWindow: b.cfg.RestoreWindow,
		Disk: b.disk, CacheDir: datadir.CacheDir, CacheBytes: b.cfg.CacheBytes,
		FreeBytesMin: max(cacheFreeBytesMin, replicas.TightBytes(total)), Memory: b.cfg.Memory,
		Controller: func() bucket.Controller { return b.controller }, Others: b.others,
		State: func() (archive.ClusterState, error) {
			v := b.controller.View()
			return archive.ClusterState{Blob: e.Export(v), NextProducerID: v.NextProducerID()}, nil
		},
		Now: time.Now, Random: randomUint64, Log: b.log,
	}
	if b.network != nil {
		cfg.Network = b.network
	}
	cfg.Pacer, cfg.Tracer = &b.pacer, b.cfg.Tracer
	if cfg.Stop, cfg.SaveStop, err = promoteStop(b.cfg.DataDir, b.identity); err != nil {
		return cfg, err
	}
	store, err := b.bucketStore()
	b.deletes = &objstore.DeleteGate{Store: store, Clock: time.Now, Changed: logDeletes(b.log, b.cfg.Bucket)}
	cfg.Store, cfg.Pinned = b.deletes, func() objstore.Store { return pinnedStore(b) }
	return cfg, err
}

// logDeletes returns a function that logs when the bucket begins or ceases to refuse deletes.
func logDeletes(log *slog.Logger, url string) func(refusal error) {
	return func(refusal error) {
		if refusal == nil {
			log.Info("the bucket allows deletes again", "bucket", url)
			return
		}
		log.Info("the bucket refuses deletes; unused objects stay; unless it is meant to be immutable, allow s3:DeleteObject", "bucket", url, "answer", refusal)
	}
}

// saveInBucket stores in the data directory that the cluster uses a bucket. It may run while others
// read b.identity, which it therefore leaves alone.
func (b *Broker) saveInBucket() error {
	next := b.identity
	next.InBucket = true
	return next.Save(b.cfg.DataDir)
}

// tryNewBucket refuses a bucket that cannot be used, before the broker founds or joins a cluster.
// Afterwards the data directory would belong to that cluster, and a start with the right bucket
// would go on with it. A bucket that does not answer now may answer later, as after any start.
func (b *Broker) tryNewBucket(ctx context.Context) error {
	if b.cfg.Bucket == "" {
		return nil
	}
	store, err := openStore(b.cfg)
	if err != nil {
		return err
	}
	ctx, stop := context.WithTimeout(ctx, connectTimeout)
	defer stop()
	_, err = store.List(ctx, manifest.Layout{}.RootPrefix(), "", 1)
	if errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, context.DeadlineExceeded) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("list the bucket: %w", err)
	}
	return nil
}

// openStore makes a client that follows the configured bucket's moves; it asks the store nothing.
func openStore(cfg Config) (objstore.Store, error) {
	buckets, err := OpenBuckets(cfg, slog.Default())
	if err != nil {
		return nil, err
	}
	return cfg.storeOf(buckets), nil
}

// bucketProblems returns what is wrong with the broker's bucket.
func bucketProblems(b *Broker, now time.Time) []problem.Problem {
	if b.readsOnly() {
		return b.buckets.Problems()
	}
	if b.bucket.Fenced() {
		return b.bucket.Problems(now)
	}
	return slices.Concat(b.bucket.Problems(now), b.buckets.Problems(), b.checker.Problems())
}

// tableProblems returns none for a fenced cluster. Its tables stop because the new cluster has
// taken them over, and the bucket's problem says what to do about that.
func tableProblems(b *Broker) []problem.Problem {
	if b.bucket != nil && b.bucket.Fenced() {
		return nil
	}
	return b.tables.Problems()
}

// runBucket runs the loops of the bucket.
func (b *Broker) runBucket() {
	attendMoves(b)
	if b.bucket == nil || b.readsOnly() {
		return
	}
	for _, run := range b.bucket.Loops() {
		b.run("bucket", run)
	}
	checkBucket(b)
	b.run("freeing", b.parts.FreeSpace)
	b.run("pacer", b.pacer.Run)
	b.run("early sealing", replicas.EarlySealing{Set: b.parts}.Run)
}
