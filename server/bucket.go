package server

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path/filepath"
	"slices"
	"time"

	"tidewater/broker/access"
	"tidewater/broker/admin"
	"tidewater/broker/admin/bill"
	"tidewater/broker/bucket"
	"tidewater/broker/bucket/checker"
	"tidewater/broker/bucket/moving"
	"tidewater/broker/kafka"
	"tidewater/broker/loopback"
	"tidewater/broker/peer"
	"tidewater/broker/peer/rpc"
	"tidewater/broker/replicas"
	"tidewater/broker/replicas/datadir"
	"tidewater/console"
	"tidewater/console/report"
	"tidewater/internal/limit/fair"
	"tidewater/internal/loop"
	"tidewater/internal/objstore"
	"tidewater/internal/objstore/storemeter"
	"tidewater/internal/observe/metrics"
	"tidewater/internal/observe/problem"
	"tidewater/recovery/failover"
	"tidewater/tiering/archive"
	"tidewater/tiering/check"
	"tidewater/tiering/manifest"
)

// cacheFreeBytesMin is the least disk space that the cache of bucket objects leaves alone.
const cacheFreeBytesMin = 256 << 20

// bucketComponent is the client of the bucket, and the cache for reads from it.
func (b *Broker) bucketComponent() Component {
	if b.cfg.Bucket == "" {
		return Component{Name: "no bucket", Open: func(context.Context) error {
			if b.identity.InBucket {
				return fmt.Errorf("cluster %s of data directory %s stores records in a bucket: set --bucket", b.identity.Cluster, b.cfg.DataDir)
			}
			return nil
		}}
	}
	var prices *storemeter.Prices
	stored := func() (bytes int64) {
		for _, size := range b.bucket.TieredSizes() {
			bytes += size.StoredBytes()
		}
		return bytes
	}
	return Component{
		Name: "bucket",
		Open: func(ctx context.Context) (err error) {
			if prices, err = b.cfg.Prices(); err != nil {
				return err
			}
			return b.openBucket(ctx)
		},
		Metrics: func() metrics.Collector {
			return slices.Concat(b.bucket.Metrics(), b.pacer.Metrics(), b.buckets.Metrics(), b.checker.Metrics(),
				bucket.DeleteMetrics(b.deletes), b.meter.Metrics(prices, stored))
		},
		Kafka: func(cfg *kafka.Config) { cfg.TieredSizes = b.bucket.TieredSizes },
		Console: func(c *console.Cluster) {
			c.Bucket = func() string {
				pinned, _ := b.buckets.Pinned()
				return pinned.Where.Root()
			}
			length := max(b.cfg.RestoreWindow, b.cfg.DeleteGrace, b.controller.View().Settings().RestoreWindow)
			c.RestoreWindow = console.RestoreWindowOf(length, func(ctx context.Context) (int64, error) {
				return manifest.OldestPoint(ctx, b.bucket.Store(), b.bucket.Layout())
			})
		},
	}
}

func (b *Broker) openBucket(ctx context.Context) error {
	disk := b.dirs[0].Disk
	total, err := disk.Total()
	if err != nil {
		return fmt.Errorf("open chunk cache: %w", err)
	}
	exporter := &access.Exporter{Keys: b.keys, Login: b.cfg.LoginOption() != "", Log: b.log}
	cfg := bucket.Config{
		URL: b.cfg.Bucket, Node: b.cfg.NodeID, Boot: b.identity.Boot, Pinned: b.pinnedStore,
		Layout: manifest.Layout{ClusterID: b.identity.ClusterID, Incarnation: uint32(b.identity.Incarnation)},
		InUse:  b.identity.InBucket, SaveInUse: b.saveInBucket, RevokeChecks: func() error { return replicas.RevokeChecks(b.dirs) },
		Properties: b.cfg.KafkaProperties, TailEvery: b.cfg.TailEvery, DeleteGrace: b.cfg.DeleteGrace, RestoreWindow: b.cfg.RestoreWindow,
		ScratchDir: filepath.Join(b.cfg.DataDir, datadir.CopyingDir), BehindFile: filepath.Join(b.cfg.DataDir, datadir.BehindFile), OwedBytes: b.dirs[0].Owed,
		Disk: disk, CacheDir: datadir.CacheDir, CacheBytes: b.cfg.CacheBytes, FreeBytesMin: max(cacheFreeBytesMin, replicas.TightBytes(total)),
		Controller: func() bucket.Controller { return b.controller }, Network: b.member.Calls(), Others: b.member.Others,
		State: func() (archive.ClusterState, error) {
			v := b.controller.View()
			return archive.ClusterState{Blob: exporter.Export(v), NextProducerID: v.NextProducerID()}, nil
		},
		TrySteps:     func(c fair.Client, steps float64) bool { return b.dataDirs.TrySteps(c, steps) },
		DiskForecast: func(frees bool) string { return b.partitions.Forecast(frees) },
		Memory:       b.memory, Pacer: &b.pacer, Scheduler: b.jobs, Tracer: b.cfg.Tracer, Now: time.Now, Random: rand.Uint64, Log: b.log,
	}
	if cfg.Stop, cfg.SaveStop, err = failover.SavedStop(b.cfg.DataDir, b.identity); err != nil {
		return err
	}
	if cfg.Store, err = b.openBucketStore(); err != nil {
		return err
	}
	if b.bucket, err = bucket.Open(cfg); err != nil {
		return err
	}
	b.run(Loop{"bucket cache", b.bucket.RunCache})
	if b.role.connect == nil {
		return nil
	}
	return b.role.connect(ctx)
}

// openBucketStore returns the bucket as this broker uses it. A call passes the gate for deletes,
// the wrapper of the role, the store that follows moves, and the meter, in this order.
func (b *Broker) openBucketStore() (_ objstore.Store, err error) {
	metered := b.cfg
	metered.store = func(s objstore.Store) objstore.Store {
		if b.cfg.store != nil {
			s = b.cfg.store(s)
		}
		return b.meter.Around(s)
	}
	if b.buckets, err = OpenBuckets(metered, b.log); err != nil {
		return nil, err
	}
	store := b.cfg.storeOf(b.buckets)
	if b.role.wrapStore != nil {
		if store, err = b.role.wrapStore(store); err != nil {
			return nil, err
		}
	}
	b.deletes = bucket.GateDeletes(store, b.cfg.Bucket, b.log)
	return b.deletes, nil
}

// connectBucket is role.connect of a writable broker.
func (b *Broker) connectBucket(ctx context.Context) error {
	b.written = b.bucket
	err := b.bucket.ConnectAtStart(ctx)
	b.identity.InBucket = b.identity.InBucket || b.bucket.Connected() // later steps of the start save the identity again
	return err
}

// saveInBucket stores in the data directory that the cluster uses a bucket. It may run while others
// read b.identity, which it therefore leaves alone.
func (b *Broker) saveInBucket() error {
	next := b.identity
	next.InBucket = true
	return next.Save(b.cfg.DataDir)
}

// pinnedStore returns the broker's bucket for work that must fail rather than continue in another
// one.
func (b *Broker) pinnedStore() objstore.Store {
	pinned, _ := b.buckets.Pin()
	return b.deletes.Around(pinned.Store)
}

// tieringComponent uploads records and metadata, and frees the disk of what the bucket has.
func (b *Broker) tieringComponent() Component {
	requests := &bill.Service{Meter: b.meter, Started: b.began}
	return Component{
		Name: "tiering", Absent: b.cfg.Bucket == "",
		Open: func(context.Context) (err error) {
			if requests.View, requests.Others = b.controller.View, b.member.Others; !b.member.Alone() {
				requests.Network = loopback.Limited(b.member.Network, report.CallsMax)
			}
			requests.Prices, err = b.cfg.Prices()
			return err
		},
		Admin: func(c *admin.Cluster) { c.Bill = requests },
		Calls: func(n *peer.Network) {
			n.Handle(rpc.Bill.Answer(requests.Answer))
			n.Handle(rpc.Ends.Answer(b.bucket.AnswerEnds))
			n.Handle(rpc.Table.Answer(b.bucket.AnswerEnds))
			n.Handle(rpc.Reach.Answer(b.bucket.AnswerReach))
			n.Handle(rpc.Hurry.Answer(b.partitions.AnswerHurry))
		},
		Loops: func() []Loop {
			all := []Loop{{"freeing", b.partitions.FreeSpace}, {"pacer", b.pacer.Run}, {"early sealing", b.partitions.SealEarly},
				{"segment checks", b.partitions.CheckSegments}, {"freeing in outages", b.partitions.FreeInOutages}}
			for _, run := range b.bucket.Loops() {
				all = append(all, Loop{"bucket", run})
			}
			return append(all, Loop{"bill", requests.Run})
		},
		Problems: func() []admin.Source { return []admin.Source{{Kind: admin.ProblemBucket, Find: b.bucket.Problems}} },
	}
}

// bucketMovesComponent follows the cluster to another bucket.
func (b *Broker) bucketMovesComponent() Component {
	return Component{
		Name: "bucket moves", Absent: b.cfg.Bucket == "",
		Loops: func() []Loop {
			if b.cfg.storeFollows {
				return nil
			}
			name := "" // a move waits only for the brokers that write
			if b.written != nil {
				name = moving.BrokerName(b.identity.ClusterID, b.cfg.NodeID)
			}
			// After a switch, the follower restarts the committers of tables.
			return []Loop{{"bucket move", func(ctx context.Context) error { return b.buckets.RunAttending(ctx, name, b.topicFollower.Wake) }}}
		},
		Problems: func() []admin.Source { return b.unlessFenced(admin.ProblemBucket, b.buckets.Problems) },
	}
}

// bucketCheckComponent looks for missing and damaged objects in the background.
func (b *Broker) bucketCheckComponent() Component {
	run := func(ctx context.Context) error {
		cfg := checker.Config{
			Audit:           check.Config{Store: b.bucket.Store(), ClusterID: b.identity.ClusterID, Topics: bucket.CheckedTopics},
			RequestsPerHour: b.cfg.BucketCheckRequestsPerHour, Sleep: loop.Sleep, Now: time.Now, Log: b.log,
			Leading: func() bool { return b.controller.Leadership().Leading && b.bucket.Connected() && !b.bucket.Fenced() },
		}
		if b.cfg.checkSleep != nil {
			cfg.Sleep = b.cfg.checkSleep
		}
		return b.checker.Run(ctx, cfg)
	}
	return Component{
		Name: "bucket check", Absent: b.cfg.Bucket == "" || b.cfg.BucketCheckRequestsPerHour == 0,
		Loops:    func() []Loop { return []Loop{{"bucket check", run}} },
		Problems: func() []admin.Source { return b.unlessFenced(admin.ProblemBucket, b.checker.Problems) },
	}
}

// unlessFenced returns a source of problems that is silent in a fenced cluster. There they follow
// from the fence, and its problem says what to do.
func (b *Broker) unlessFenced(kind admin.ProblemKind, find func() []problem.Problem) []admin.Source {
	return []admin.Source{admin.Timeless(kind, func() []problem.Problem {
		if b.bucket.Fenced() {
			return nil
		}
		return find()
	})}
}
