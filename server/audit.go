package server

import (
	"context"
	"fmt"
	"log/slog"

	"tidewater/broker/bucket"
	"tidewater/broker/cluster"
	"tidewater/broker/tables"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/check"
	"tidewater/tiering/manifest"
)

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
	a.Store, a.Topics = reading, auditTopics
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

// OpenStore returns a client for the bucket of cfg that may write and delete.
func OpenStore(cfg Config) (objstore.Store, error) { return openStore(cfg) }

// auditTopics is audit.Config.Topics.
func auditTopics(metadata []byte) (check.Topics, error) {
	v, err := cluster.DecodeView(metadata)
	if err != nil {
		return check.Topics{}, fmt.Errorf("read cluster metadata: %w", err)
	}
	topics := check.Topics{Tiered: bucket.Topics(v)}
	for _, d := range v.Deletions() {
		topics.Deleting = append(topics.Deleting, d.Topic)
	}
	return topics, nil
}
