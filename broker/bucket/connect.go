package bucket

import (
	"context"
	"errors"
	"fmt"

	"tidewater/internal/limit/memory"
	"tidewater/internal/loop"
	"tidewater/internal/objstore"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// Claim is what taking a bucket into use needs. Like EndOffsets it has no goroutine, clock or
// randomness of its own.
type Claim struct {
	URL    string // for messages
	Store  objstore.Store
	Layout manifest.Layout
	Node   int32
	Boot   uint32
	// InUse and SaveInUse: see Config.
	InUse     bool
	SaveInUse func() error
	// Probe tries whether the store honours conditional writes: at length for a bucket that is new to
	// the cluster.
	Probe func(ctx context.Context, isNew bool) error
	// Writer returns a name that no other writer has.
	Writer func() string
}

// errWrongBucket reports that a bucket is not the one that the cluster has used.
var errWrongBucket = errors.New("wrong bucket")

// Take takes the bucket into use for this start of the broker, and returns its tail series. The
// steps have this order because each of them relies on those before it. A crash after any of them
// only has the next start begin again:
//
//  1. Find the newest incarnation of the cluster. A bucket that does not know the cluster becomes
//     the first incarnation's, after a probe. But if the cluster has used a bucket before, this one
//     is the wrong one.
//  2. Compare it with the incarnation of the data directory. If it is newer, the cluster was
//     restored elsewhere, and this one must not write: manifest.ErrFenced.
//  3. Store in the data directory that the cluster uses a bucket, before anything is uploaded.
//  4. Claim a tail series that no other start of any broker has.
func (c *Claim) Take(ctx context.Context) (series manifest.Series, err error) {
	newest, err := manifest.NewestIncarnation(ctx, c.Store, c.Layout)
	if err != nil {
		return series, fmt.Errorf("list the bucket: %w", err)
	}
	if newest == 0 && c.InUse {
		return series, fmt.Errorf("%w: %s has no data of cluster %s, which has used a bucket before: check --bucket",
			errWrongBucket, c.URL, manifest.ClusterName(c.Layout.ClusterID))
	}
	if isNew := newest == 0; isNew || newest == c.Layout.Incarnation {
		if err := c.Probe(ctx, isNew); err != nil {
			return series, fmt.Errorf("probe the bucket: %w", err)
		}
	}
	if newest == 0 {
		if newest, err = c.create(ctx); err != nil {
			return series, fmt.Errorf("create the cluster's first incarnation: %w", err)
		}
	}
	if newest != c.Layout.Incarnation {
		return series, fmt.Errorf("%w: the bucket is owned by incarnation %d of this cluster, this data directory belongs to incarnation %d: "+
			"the cluster was restored or promoted elsewhere; "+
			"'tidewater replica failback' saves the records that only this directory has", manifest.ErrFenced, newest, c.Layout.Incarnation)
	}
	if !c.InUse {
		if err := c.SaveInUse(); err != nil {
			return series, err
		}
	}
	series, err = manifest.ClaimSeries(ctx, c.Store, c.Layout, c.Node, c.Boot, c.Writer())
	if err != nil {
		return series, fmt.Errorf("claim a tail series: %w", err)
	}
	return series, nil
}

// create creates the cluster's first incarnation.
func (c *Claim) create(ctx context.Context) (uint32, error) {
	now, err := c.Store.Now(ctx)
	if err != nil {
		return 0, err
	}
	// If it is there already, another broker of this cluster came first.
	first := c.Layout.At(1)
	r := manifest.Root{Header: first.Header(), Reason: manifest.ReasonCreate, Writer: c.Writer(), Created: now.UnixMilli()}
	_, err = manifest.Create(ctx, c.Store, first.Root(1), r.AppendTo(nil))
	return 1, err
}

// Connect takes the bucket into use and starts the uploads of the partitions that are here already.
// It is called until it has succeeded once.
func (b *Bucket) Connect(ctx context.Context) error {
	series, err := b.claim.Take(ctx)
	if errors.Is(err, manifest.ErrFenced) {
		b.passed.Store(true)
	}
	if err != nil {
		return err
	}
	if !b.cfg.InUse {
		b.predecessorMonitor.warnOfOthers(ctx)
	}
	// A broker that restarts during a promote must not ack again.
	if err := b.handover.Read(ctx); err != nil {
		return err
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	tails := archive.NewTails(archive.TailsConfig{
		Store: b.cfg.Store, Layout: b.cfg.Layout, Series: series, Partitions: b.archives.List, Untiered: b.untiered, Limiter: &b.limiter, Now: b.cfg.Now,
		FlightBytesMax: int(b.cfg.Memory.Size(memory.TailUploads)),
	})
	b.EndOffsets.Connect(series, tails)
	b.cfg.Memory.Track(memory.TailUploads, tails.FlightBytes)
	loop.Wake(b.uploader.wake)
	for _, a := range b.parts { // a set: the order does not matter
		b.upload(a)
	}
	return nil
}

// claim returns what Connect needs of the configuration.
func (cfg *Config) claim() Claim {
	writer := func() string { return fmt.Sprintf("%d-%016x", cfg.Node, cfg.Random()) }
	return Claim{
		URL: cfg.URL, Store: cfg.Store, Layout: cfg.Layout, Node: cfg.Node, Boot: cfg.Boot, InUse: cfg.InUse, SaveInUse: cfg.SaveInUse, Writer: writer,
		Probe: func(ctx context.Context, isNew bool) error {
			if isNew {
				// CheckNew has not seen a bucket that was unreachable then, or that the cluster got later.
				if err := restore.CheckUsable(ctx, cfg.Store); err != nil {
					return err
				}
				return objstore.Probe(ctx, cfg.Pinned(), writer())
			}
			return objstore.ProbeAgain(ctx, cfg.Pinned(), writer())
		},
	}
}
