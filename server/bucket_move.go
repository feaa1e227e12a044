package server

import (
	"context"
	"log/slog"
	"time"

	"tidewater/broker/bucket/moving"
	"tidewater/broker/tables"
	"tidewater/internal/loop"
	"tidewater/internal/objstore"
)

// attendEvery is how often a broker does its part of a bucket move. Without a move, most of these
// times make no request.
const attendEvery = 500 * time.Millisecond

// OpenBuckets returns the bucket of cfg, wherever moves have taken it. It makes no request.
func OpenBuckets(cfg Config, log *slog.Logger) (*moving.Buckets, error) {
	return moving.Open(moving.Config{
		Home: moving.Access{
			Bucket: cfg.Bucket, AccessKey: cfg.BucketAccessKey, SecretKey: cfg.BucketSecretKey,
			CatalogAccessKey: cfg.CatalogAccessKey, CatalogSecretKey: cfg.CatalogSecretKey, CatalogEndpoint: cfg.CatalogS3Endpoint,
		},
		KeysFile: cfg.BucketKeysFile, Wrap: cfg.store, Lease: cfg.moveLease, Log: log,
	})
}

// attendMoves runs the broker's part of bucket moves.
func attendMoves(b *Broker) {
	if b.bucket == nil || b.cfg.storeFollows {
		return
	}
	name := ""
	if !b.readsOnly() {
		name = moving.BrokerName(b.identity.ClusterID, b.cfg.NodeID)
	}
	left := func() bool { return true } // the bucket may have changed since the tables were opened
	b.run("bucket move", func(ctx context.Context) error {
		return loop.Every(ctx, attendEvery, func() {
			// The other loops of the bucket fail for the same reasons, and report them.
			if err := b.buckets.Attend(ctx, name); err != nil {
				b.log.Debug("failed to check for a bucket move; retrying", "error", err)
			}
			if left() {
				_, left = b.buckets.Pin()
				b.topicFollower.Wake() // it restarts the committers
			}
		})
	})
}

// tablePlace returns the bucket in use, for the tables.
func tablePlace(b *Broker) tables.Place {
	o, left := b.buckets.Pinned()
	_, step := b.buckets.Known()
	return tables.Place{
		Bucket: o.Where, Store: b.deletes.Around(o.Store), Moved: step.Number > 0, Left: left,
		Engines: tables.Engines{Endpoint: o.CatalogEndpoint, AccessKey: o.CatalogAccessKey,
			SecretKey: o.CatalogSecretKey, ShareKey: b.cfg.CatalogShareBucketKey},
	}
}

// pinnedStore returns the broker's bucket for work that must fail rather than continue in another
// one.
func pinnedStore(b *Broker) objstore.Store {
	pinned, _ := b.buckets.Pin()
	return b.deletes.Around(pinned.Store)
}

// storeOf returns the store that a process with this configuration uses.
func (c *Config) storeOf(buckets *moving.Buckets) objstore.Store {
	if c.storeFollows {
		return buckets.Configured()
	}
	return buckets.Store
}
