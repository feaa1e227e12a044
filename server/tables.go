package server

import (
	"cmp"
	"context"
	"time"

	"tidewater/broker/access"
	"tidewater/broker/admin"
	"tidewater/broker/bucket"
	"tidewater/broker/cluster"
	"tidewater/broker/kafka"
	"tidewater/broker/peer"
	"tidewater/broker/tables"
	"tidewater/broker/tables/catalogauth"
	"tidewater/console"
	"tidewater/iceberg/worker"
	"tidewater/internal/limit/memory"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/record"
	"tidewater/schema/serde"
	"tidewater/tiering/manifest"
)

// catalogTokens is the purpose of the key that signs the catalog's tokens.
const catalogTokens = "iceberg catalog: login tokens"

// tablesComponent writes the Iceberg tables of topics. The loop of topicsComponent starts their
// committers.
func (b *Broker) tablesComponent() Component {
	own := worker.NewPool(worker.Config{MemoryBytes: b.memory.Size(memory.TableWorkers)})
	workers := cmp.Or(b.cfg.tableWorkers, own)
	b.memory.Track(memory.TableWorkers, workers.ResidentBytes)
	return Component{
		Name: "tables", Absent: b.cfg.Bucket == "",
		Open:  func(context.Context) error { return b.openTables(workers) },
		Close: func() { b.tables.Close(); own.Close() },
		Calls: func(n *peer.Network) { b.tables.Handle(n) },
		Loops: func() []Loop {
			return []Loop{
				retrying(b.log, "purge", bucket.CleanupEvery(b.cfg.DeleteGrace), b.topicFollower.Purge),
				{"tables", b.tables.Run},
			}
		},
		Metrics:  func() metrics.Collector { return append(b.tables.Metrics(), workers.Metrics()...) },
		Problems: func() []admin.Source { return b.unlessFenced(admin.ProblemTable, b.tables.Problems) },
		Kafka: func(cfg *kafka.Config) {
			cfg.GuardTrim = b.tables.Final.Trim
			others := cfg.ProduceDelay
			cfg.ProduceDelay = func(user, topic string, id record.PartitionID, records, bytes int) time.Duration {
				return max(others(user, topic, id, records, bytes), b.tables.ProduceDelay(topic, records))
			}
		},
		Admin: func(c *admin.Cluster) { c.ResolveTable, c.MaintainTable = b.tables.Resolve, b.tables.Maintain },
		Console: func(c *console.Cluster) {
			c.Table, c.FreshenTable, c.Tables = b.tables.Inspect, b.tables.Freshen, b.tables
		},
	}
}

// openTables opens the catalog in the bucket, and serves it with the security of kafka-addr.
func (b *Broker) openTables(workers *worker.Pool) error {
	cfg, door, err := b.catalogConfig(b.bucket.Layout(), b.controller.View)
	if err != nil {
		return err
	}
	cfg.Running, cfg.DeleteGrace, cfg.Pacer, cfg.Tracer = b.done, b.cfg.DeleteGrace, &b.pacer, b.cfg.Tracer
	cfg.Network, cfg.Fresh, cfg.Fenced, cfg.Scheduler = b.member.Calls(), b.controller.Fresh, b.bucket.Fenced, b.jobs
	cfg.Workers, cfg.Observer, cfg.WakeFollower = workers, b.observer(), func() { b.topicFollower.Wake() }
	cfg.Forks = func(ctx context.Context, incarnation uint64) (tables.Forks, error) {
		return tables.ReadForks(ctx, b.bucket.Store(), b.bucket.Layout(), incarnation)
	}
	cfg.Keys = tables.KeyIndexConfig{Room: b.dirs[0].HasRoom, Dir: b.cfg.DataDir, Bytes: b.cfg.KeyIndexBytes}
	cfg.External, cfg.PublishPause = b.cfg.ExternalCatalogs, b.cfg.publishPause
	cfg.Schemas = func(ctx context.Context, ref serde.Ref) (*serde.Schema, error) { return b.schemas.Load(ctx, ref) }
	cfg.Replica = func(id record.PartitionID) (tables.Replica, bool) {
		h, err := b.partitions.Get(id)
		return h, err == nil
	}
	cfg.Ends = tables.EndOffsets{
		Bucket: b.bucket.End, BucketStart: b.bucket.Start, OfLeader: b.bucket.EndOfLeader, OfTable: b.bucket.TableEnd,
		Upload: b.bucket.UploadTopic, Exchange: b.bucket.Exchange,
	}
	if b.tables, err = tables.Open(cfg); err != nil || b.cfg.CatalogAddr == "" {
		return err
	}
	if err = b.serve("catalog", b.cfg.CatalogAddr, door.TLS, b.tables); err != nil {
		b.tables.Close()
	}
	return err
}

// catalogConfig returns what the catalog of the cluster at layout needs, and the door of
// kafka-addr. The catalog has the logins of that door, and the cluster's ACLs.
func (b *Broker) catalogConfig(layout manifest.Layout, view func() *cluster.View) (tables.Config, access.SecuredListener, error) {
	doors, err := b.authenticator.Doors()
	if err != nil {
		return tables.Config{}, access.SecuredListener{}, err
	}
	door := doors[0]
	cfg := tables.Config{
		Node: b.cfg.NodeID, Log: b.log, Layout: layout, Warehouse: b.warehouse, AwaitMove: b.buckets.Await, View: view, Settings: b.controller.Settings,
		Audit: b.audit, Memory: b.memory,
	}
	if door.Logins != nil || door.CertificateName != nil || b.cfg.Authorization {
		cfg.Security = &catalogauth.Config{
			Logins: door.Logins, CertificateName: door.CertificateName, Key: func() []byte { return b.controller.DeriveKey(catalogTokens) },
			Stamp: b.authenticator.Users().Stamp, Authorizer: b.authenticator.Authorizer(), Now: time.Now,
		}
	}
	return cfg, door, nil
}

// warehouse returns the bucket in use, for the tables.
func (b *Broker) warehouse() tables.Warehouse {
	o, left := b.buckets.Pinned()
	_, step := b.buckets.Known()
	return tables.Warehouse{
		Bucket: o.Where, Store: b.deletes.Around(o.Store), Moved: step.Number > 0, Left: left,
		Engines: tables.EngineAccess{Endpoint: o.CatalogEndpoint, AccessKey: o.CatalogAccessKey, SecretKey: o.CatalogSecretKey, Role: o.CatalogRole,
			STSEndpoint: o.CatalogSTS, BrokerAccessKey: o.AccessKey, BrokerSecretKey: o.SecretKey, Settings: b.cfg.CatalogSettings},
	}
}
