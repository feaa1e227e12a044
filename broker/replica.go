package broker

import (
	"context"
	"time"

	"tidewater/broker/datadir"
	"tidewater/broker/mirror"
	"tidewater/readreplica"
)

// followEvery is how often a read replica looks for news.
const followEvery = 250 * time.Millisecond

// openReplica finds the cluster that a read replica follows, and reads it once.
func (b *Broker) openReplica(ctx context.Context) error {
	if !b.cfg.Replica {
		return nil
	}
	layout, err := mirror.Find(ctx, b.bucket.Store(), b.cfg.Bucket, b.cfg.ReplicaOf)
	if err != nil {
		return err
	}
	if err := b.register(ctx, nil); err != nil { // topics are placed on brokers that are known
		return err
	}
	spool, err := readreplica.OpenSpool(b.disk, datadir.SpoolDir)
	if err != nil {
		return err
	}
	b.replica, err = mirror.Open(ctx, mirror.Config{
		Node: b.cfg.NodeID, Bucket: b.cfg.Bucket, Users: b.source, Controller: b.controller, Stop: b.cancel, Log: b.log,
		Source: readreplica.Config{Store: b.bucket.Store(), Layout: layout, Cache: b.bucket.Cache(), MemoryMax: b.cfg.Memory / 4, Spool: spool},
	})
	return err
}
