package follower

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"tidewater/broker/access"
	"tidewater/broker/bucket"
	"tidewater/broker/cluster"
	"tidewater/internal/limit/memory"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/readreplica"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// requests is how many manifests are read at the same time: a source may have thousands of
// partitions, and none is shown before its manifest was looked for.
const requests = 48

// Config is what a read replica needs of its broker.
type Config struct {
	Node int32
	// Bucket is the URL of the source's bucket. The followed topics have it as a property.
	Bucket string
	// Source says where the source's records are, and which disk may have them. Open sets
	// Topics, Switching, Requests, MemoryMax and Now.
	Source readreplica.Config
	Topics TopicFilter
	// Memory has the pools for the newest records, and for the offsets of the source's groups.
	Memory *memory.Budget
	// Session returns the session of a broker that is up. That may be this broker.
	Session func(node int32) (uint64, bool)
	// Users takes over the source's users and ACLs.
	Users      *access.Source
	Controller Controller
	// Stop ends the broker, which must not go on to serve everybody.
	Stop func(error)
	Log  *slog.Logger
}

// Controller is the controller of this broker's own cluster.
type Controller interface {
	View() *cluster.View
	CreateTopic(ctx context.Context, s cluster.TopicSpec, validateOnly bool) (*cluster.Topic, error)
	CreatePartitions(ctx context.Context, id record.TopicID, count int32, assignment [][]int32, validateOnly bool) (*cluster.Topic, error)
	DeleteTopic(ctx context.Context, id record.TopicID) error
	ReportLeaders(ctx context.Context, reports []cluster.LeaderReport) error
}

// Follower follows the source.
type Follower struct {
	Leaders *Leaders

	cfg    Config
	source *readreplica.Cluster
	view   atomic.Pointer[cluster.View] // of the source
	read   atomic.Pointer[readTopics]
	watch  lagWatch
	groups sourceGroups
	// compared is when Sync last read the source's metadata. Only Sync uses it.
	compared time.Time
	unsynced syncFailure
}

// readTopics are the topics at the end of a Step, which has looked for their manifests. A partition
// gets its first leader only after that: before, it would look empty.
type readTopics struct{ topics []readreplica.Topic }

// Find returns where the source is in a bucket. id is the cluster's, and may be empty if the bucket
// holds one cluster.
func Find(ctx context.Context, store objstore.Store, bucketURL, id string) (manifest.Layout, error) {
	var of [16]byte
	if id != "" {
		var err error
		if of, err = cluster.ParseID(id); err != nil {
			return manifest.Layout{}, fmt.Errorf("replica-of: %w", err)
		}
	}
	l, err := restore.Find(ctx, store, "", of, bucket.ReadTopics)
	if err != nil {
		return l, fmt.Errorf("find the cluster to follow in %s: %w", bucketURL, err)
	}
	return l, nil
}

// Open reads the source once. Sync then brings its topics into this cluster.
func Open(ctx context.Context, cfg Config) (*Follower, error) {
	f := &Follower{cfg: cfg}
	source := cfg.Source
	source.Topics, source.Switching, source.Requests, source.Now = f.topics, f.readLineage, requests, time.Now
	source.MemoryMax = cfg.Memory.Size(memory.ReplicaTails)
	f.source = readreplica.Open(source)
	f.groups.source, f.groups.view, f.groups.keeps = f.source, cfg.Controller.View, cfg.Topics.Has
	f.groups.room.BytesMax = cfg.Memory.Size(memory.ReplicaOffsets)
	cfg.Memory.Track(memory.ReplicaOffsets, f.groups.room.Used)
	cfg.Memory.Track(memory.ReplicaTails, f.source.MemoryBytes)
	cfg.Memory.Shrinkable(memory.ReplicaTails, f.source.ResizeMemory)
	f.groups.theirs = f.SourceView
	f.Leaders = newLeaders(cfg.Node, cfg.Controller.View, f.source, time.Now)
	f.Leaders.session = cfg.Session
	f.Leaders.Update()
	err := f.Step(ctx)
	if err != nil && (f.SourceView() == nil || len(f.followed()) == 0) {
		return nil, fmt.Errorf("follow cluster %s: %w", manifest.ClusterName(source.Layout.ClusterID), err)
	}
	if err != nil {
		cfg.Log.Warn("read replica started without some topics of its source; retrying", "error", err)
	}
	return f, nil
}

// Step reads what is new in the bucket.
func (f *Follower) Step(ctx context.Context) error {
	err := f.source.RunOnce(ctx)
	if errors.Is(err, access.ErrOpenReplica) {
		f.cfg.Stop(err)
		return err
	}
	f.read.Store(&readTopics{f.followed()})
	f.look(err != nil)
	f.watch.step(f.cfg.Log, time.Now(), f.behind(), err)
	return err
}

// SourceID returns the id of the followed cluster.
func (f *Follower) SourceID() [16]byte { return f.cfg.Source.Layout.ClusterID }

// Layout returns where the source is in the bucket. Its incarnation is that at the start.
func (f *Follower) Layout() manifest.Layout { return f.cfg.Source.Layout }

// SourceView returns the newest metadata of the source that this broker has read.
func (f *Follower) SourceView() *cluster.View { return f.view.Load() }

// Partition returns a followed partition, whichever broker leads it. It returns nil if none with
// this id is followed.
func (f *Follower) Partition(id record.PartitionID) *readreplica.Partition {
	return f.source.Partition(id)
}

// topics reads the followed topics, and who may log in, out of the source's newest metadata.
func (f *Follower) topics(blob []byte) ([]readreplica.Topic, error) {
	v, err := cluster.DecodeView(blob)
	if err != nil {
		return nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	if err := f.cfg.Users.Follow(v); err != nil {
		return nil, err
	}
	f.view.Store(v)
	topics := f.cfg.Topics.of(v)
	for _, t := range bucket.Topics(v) {
		if t.Name == cluster.ConsumerOffsetsTopic {
			topics = append(topics, readreplica.Topic{Name: t.Name, ID: t.ID, Partitions: t.Partitions})
		}
	}
	return topics, nil
}

// followed returns the source's topics that clients get here: all that are read, except for the
// offsets of its groups.
func (f *Follower) followed() []readreplica.Topic {
	return slices.DeleteFunc(slices.Clone(f.source.Topics()), func(t readreplica.Topic) bool { return t.Name == cluster.ConsumerOffsetsTopic })
}
