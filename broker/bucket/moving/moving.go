// Package moving connects a process to bucket moves (tiering/move). It opens the configured bucket
// and those that moves lead to, each with its keys. For 'tidewater bucket move' it reads which
// brokers a bucket has, and has its tables rewritten.
//
// Keys come from the configuration or from bucket-keys-file, which is read whenever a move names a
// bucket. They are never written anywhere.
//
// RunAttending is a loop of the broker. A mutex guards the clients that were opened.
package moving

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"tidewater/internal/loop"
	"tidewater/internal/objstore"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
	"tidewater/tiering/move"
)

// bucketClientsMax bounds the clients that are kept.
const bucketClientsMax = 32

// Config is what a process knows of buckets.
type Config struct {
	// Home is the configured bucket. KeysFile lists others; it need not exist.
	Home     Access
	KeysFile string
	// Wrap wraps each client; nil wraps nothing. Lease is move.Config.Lease.
	Wrap  func(objstore.Store) objstore.Store
	Lease time.Duration
	Log   *slog.Logger
}

// Buckets is the store of a process, which follows moves, and the clients behind it.
type Buckets struct {
	*move.Store
	cfg    Config
	follow move.Config

	mu     sync.Mutex
	opened map[string]BucketClient // by URL
}

// BucketClient is a bucket with its client.
type BucketClient struct {
	Access
	Where objstore.Config // without keys
	Store objstore.Store
}

// Open returns the buckets of a process. It makes no request.
func Open(cfg Config) (*Buckets, error) {
	b := &Buckets{cfg: cfg, opened: map[string]BucketClient{}}
	home, err := b.open(cfg.Home.Bucket)
	if err != nil {
		return nil, fmt.Errorf("bucket: %w", err)
	}
	b.follow = move.Config{
		Home: home.bucket(), Now: time.Now, Sleep: loop.Sleep, Lease: cfg.Lease, Log: cfg.Log,
		Open: func(url string) (objstore.Store, error) {
			o, err := b.open(url)
			return o.Store, err
		},
	}
	b.Store = move.NewStore(b.follow)
	return b, nil
}

// bucket has the URL in one spelling, which people can read: the endpoint is not escaped.
func (o BucketClient) bucket() move.Bucket {
	return move.Bucket{URL: strings.NewReplacer("%3A", ":", "%2F", "/").Replace(o.Where.String()), Store: o.Store}
}

// open returns the client of a bucket. It makes a new one if the bucket's keys have changed.
func (b *Buckets) open(url string) (o BucketClient, err error) {
	if o.Where, err = objstore.Parse(url); err != nil {
		return BucketClient{}, err
	}
	if o.Access, err = b.cfg.find(o.Where); err != nil {
		return BucketClient{}, err
	}
	if known := b.known(url); known.Store != nil && known.Access == o.Access {
		return known, nil
	}
	withKeys := o.Where
	withKeys.AccessKey, withKeys.SecretKey = o.AccessKey, o.SecretKey
	if o.Store, err = objstore.Open(withKeys); err != nil {
		return BucketClient{}, err
	}
	if b.cfg.Wrap != nil {
		o.Store = b.cfg.Wrap(o.Store)
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if _, again := b.opened[url]; !again && len(b.opened) >= bucketClientsMax {
		return BucketClient{}, fmt.Errorf("moves have named more than %d buckets: restart this process with the newest one as its bucket", bucketClientsMax)
	}
	b.opened[url], b.opened[o.bucket().URL] = o, o
	return o, nil
}

func (b *Buckets) known(url string) BucketClient {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.opened[url]
}

// Configured returns the client of the configured bucket, which does not follow moves.
func (b *Buckets) Configured() objstore.Store { return b.follow.Home.Store }

// Pinned returns the bucket in use, with the store and the function of move.Store.Pin.
func (b *Buckets) Pinned() (o BucketClient, left func() bool) {
	pinned, left := b.Pin()
	o = b.known(pinned.URL)
	o.Store = pinned.Store
	return o, left
}

// Stayed returns a store that is pinned to the configured bucket, or an error if another bucket
// decides.
func (b *Buckets) Stayed(ctx context.Context) (objstore.Store, error) {
	if _, err := b.Locate(ctx); err != nil {
		return nil, err
	}
	pinned, _ := b.Pin()
	if pinned.URL != b.follow.Home.URL {
		return nil, fmt.Errorf("because of a bucket move, this bucket has only an outdated copy; the cluster is in %s: set --bucket to that", pinned.URL)
	}
	return pinned.Store, nil
}

// Problems reports that the configuration names a bucket that a move has left.
func (b *Buckets) Problems() []problem.Problem {
	url, step := b.Known()
	if url == b.follow.Home.URL || step.Other == b.follow.Home.URL && (step.Action == move.Copy || step.Action == move.Pause) {
		return nil
	}
	return []problem.Problem{{
		Cause:  fmt.Sprintf("the cluster is in bucket %s, but this broker is configured with %s and needs that one at each start", url, b.follow.Home.URL),
		Remedy: "set bucket and its keys to the new bucket, and restart the broker; keep the old bucket until then",
	}}
}

// Metrics returns this package's metrics.
func (b *Buckets) Metrics() metrics.Collector {
	return metrics.Collector{
		metrics.Gauge("bucket_move_phase", "1 while 'tidewater bucket move' copies the bucket, 2 while it pauses uploads and the catalog, else 0.",
			func() float64 {
				_, step := b.Known()
				return metrics.Flag(step.Action == move.Copy) + 2*metrics.Flag(step.Action == move.Pause)
			}),
	}
}
