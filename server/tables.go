package server

import (
	"context"
	"time"

	"tidewater/broker/kafka"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/tables"
	"tidewater/broker/tables/catalogauth"
	"tidewater/internal/logio"
	"tidewater/internal/record"
	"tidewater/schema"
)

// catalogTokens is the purpose of the key that signs the catalog's tokens.
const catalogTokens = "iceberg catalog: login tokens"

// openTables opens the catalog in the bucket and serves it. The topics' loop starts the committers.
func (b *Broker) openTables(context.Context) error {
	if b.bucket == nil || b.readsOnly() {
		return nil
	}
	doors, err := b.kafkaListeners()
	if err != nil {
		return err
	}
	door := doors[0] // kafka-addr, whose security the catalog has
	cfg := tables.Config{
		Node: b.cfg.NodeID, Running: b.done, Log: b.log, DeleteGrace: b.cfg.DeleteGrace, Pacer: &b.pacer, Tracer: b.cfg.Tracer,
		Place: func() tables.Place { return tablePlace(b) }, AwaitMove: b.buckets.Await, Layout: b.bucket.Layout(), Security: b.catalogSecurity(&door),
		Fenced: b.bucket.Fenced,
		Forks: func(ctx context.Context, incarnation uint64) (tables.Forks, error) {
			return tables.ReadForks(ctx, b.bucket.Store(), b.bucket.Layout(), incarnation)
		},
		View: b.controller.View, Fresh: b.controller.Fresh, Settings: b.controller.Settings,
		Schemas: tables.Schemas(func(ctx context.Context, path string) (schema.Answer, error) { return b.schemas.Get(ctx, path) }),
		Replica: func(id record.PartitionID) (tables.Replica, bool) {
			h, err := b.parts.Get(id)
			return h, err == nil
		},
		Ends: tables.Ends{
			Bucket: b.bucket.End, BucketStart: b.bucket.Start, OfLeader: b.bucket.EndOfLeader, OfTable: b.bucket.TableEnd,
			Upload: b.bucket.UploadTopic, Exchange: b.bucket.Exchange,
		},
	}
	if b.network != nil {
		cfg.Network = b.network
	}
	if b.tables, err = tables.Open(cfg); err != nil {
		return err
	}
	if b.cfg.CatalogAddr == "" {
		return nil
	}
	return b.serve("catalog", "catalog-addr", b.cfg.CatalogAddr, door.TLS, b.tables)
}

// catalogSecurity returns the logins of kafka-addr and the cluster's ACLs, for the catalog. It is
// nil for a cluster with neither.
func (b *Broker) catalogSecurity(door *kafka.Listener) *catalogauth.Config {
	if door.Logins == nil && door.CertificateName == nil && !b.cfg.Authorization {
		return nil
	}
	return &catalogauth.Config{
		Logins: door.Logins, CertificateName: door.CertificateName, Key: func() []byte { return b.controller.DeriveKey(catalogTokens) },
		Stamp: b.users().Stamp, Authorizer: b.authorizer(), Now: time.Now,
	}
}

// answerRead answers rpc.Read.
func (b *Broker) answerRead(ctx context.Context, _ int32, r rpc.ReadRequest) (logio.ReadResult, error) {
	h, err := b.parts.Get(r.ID)
	if err != nil {
		return logio.ReadResult{}, err
	}
	return tables.AnswerRead(ctx, h, r)
}
