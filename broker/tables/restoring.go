package tables

import (
	"context"
	"fmt"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// Restorer is what a restore does to the tables of a cluster. Its methods take the cluster's
// metadata as the bucket has them.
type Restorer struct {
	Bucket string // its URL
	// Window is the least Rewind.RestoreWindow. RemovalTime is Rewind.RemovalTime.
	Window, RemovalTime time.Duration
}

func (r Restorer) decode(metadata []byte) (*cluster.View, *objstore.Config, error) {
	v, err := cluster.DecodeView(metadata)
	if err != nil {
		return nil, nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	bucket, err := objstore.Parse(r.Bucket)
	if err != nil {
		return nil, nil, fmt.Errorf("bucket: %w", err)
	}
	return v, &bucket, nil
}

// Fence takes the tables of every topic over from a broker that may still run: from then on it
// commits nothing to them.
func (r Restorer) Fence(ctx context.Context, store objstore.Store, l manifest.Layout, metadata []byte) error {
	v, bucket, err := r.decode(metadata)
	if err != nil {
		return err
	}
	return TakeOver(ctx, bucket, store, l, v.Topics())
}

// Rewind returns the tables for a restore that may have to remove rows.
func (r Restorer) Rewind(store objstore.Store, l manifest.Layout, metadata []byte) (*Rewind, error) {
	v, bucket, err := r.decode(metadata)
	if err != nil {
		return nil, err
	}
	return &Rewind{Bucket: bucket, Store: store, Layout: l, Topics: v.Topics(), RestoreWindow: max(RestoreWindow(v), r.Window), RemovalTime: r.RemovalTime}, nil
}
