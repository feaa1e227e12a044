package mirror

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"tidewater/broker/access"
	"tidewater/broker/bucket"
	"tidewater/broker/cluster"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/readreplica"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// requests is how many manifests are read at the same time: a source may have thousands of
// partitions, and none is shown before its manifest was looked for.
const requests = 16

// Config is what a read replica needs of its broker.
type Config struct {
	Node int32
	// Bucket is the URL of the source's bucket. The followed topics have it as a property.
	Bucket string
	// Source says where the source's records are, and which memory and disk may have them. Open sets
	// Topics, Changed, Requests and Now.
	Source readreplica.Config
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
	Settings(*cluster.Topic) topicconfig.Settings
	CreateTopic(ctx context.Context, s cluster.TopicSpec, validateOnly bool) (*cluster.Topic, error)
	CreatePartitions(ctx context.Context, id record.TopicID, count int32, assignment [][]int32, validateOnly bool) (*cluster.Topic, error)
	DeleteTopic(ctx context.Context, id record.TopicID) error
	ReportLeaders(ctx context.Context, reports []cluster.LeaderReport) error
}

// Mirror follows the source.
type Mirror struct {
	cfg    Config
	source *readreplica.Cluster
	// changed says that the source's topics must be brought in. Only Step uses it.
	changed bool
	watch   lagWatch
}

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

// Open reads the source once, so that its topics are there when clients come.
func Open(ctx context.Context, cfg Config) (*Mirror, error) {
	m := &Mirror{cfg: cfg, changed: true}
	source := cfg.Source
	source.Topics, source.Changed = m.topics, func([]readreplica.Topic) { m.changed = true }
	source.Requests, source.Now = requests, time.Now
	m.source = readreplica.Open(source)
	err := m.Step(ctx)
	if err != nil && m.changed {
		return nil, fmt.Errorf("follow cluster %s: %w", manifest.ClusterName(source.Layout.ClusterID), err)
	}
	if err != nil {
		cfg.Log.Warn("read replica started without some topics of its source; retrying", "error", err)
	}
	return m, nil
}

// Step reads what is new, and brings changed topics into this cluster, also when a
// partition of theirs cannot be read.
func (m *Mirror) Step(ctx context.Context) error {
	err := m.source.RunOnce(ctx)
	if errors.Is(err, access.ErrOpenReplica) {
		m.cfg.Stop(err)
		return err
	}
	m.watch.step(m.cfg.Log, time.Now(), m.behind(), err)
	if m.changed && (err == nil || len(m.source.Topics()) > 0) {
		if err := m.syncTopics(ctx); err != nil {
			return err
		}
		m.changed = false
	}
	return errors.Join(err, m.tellEpochs(ctx))
}

// syncTopics makes the followed topics of this cluster those of the source.
func (m *Mirror) syncTopics(ctx context.Context) error {
	topics := m.source.Topics()
	if err := m.dropOthers(ctx, topics); err != nil { // first: their names may have been given again
		return err
	}
	for _, t := range topics {
		if err := m.follow(ctx, t); err != nil {
			return fmt.Errorf("follow topic %s: %w", t.Name, err)
		}
	}
	return nil
}

// tellEpochs tells the controller the leader epochs of the source. Clients fetch with
// the epoch that Metadata has, and are refused while the log is in another one.
func (m *Mirror) tellEpochs(ctx context.Context) error {
	var reports []cluster.LeaderReport
	for _, t := range m.source.Topics() {
		for n := range t.Partitions {
			id := record.PartitionID{Topic: t.ID, Partition: n}
			reports = append(reports, cluster.LeaderReport{Partition: id, Leader: m.cfg.Node, Epoch: m.epoch(id)})
		}
	}
	return m.cfg.Controller.ReportLeaders(ctx, reports) // writes only what is new
}

// dropOthers deletes the followed topics that the source has no more.
func (m *Mirror) dropOthers(ctx context.Context, followed []readreplica.Topic) error {
	c := m.cfg.Controller
	for _, t := range c.View().Topics() {
		there := slices.ContainsFunc(followed, func(f readreplica.Topic) bool { return f.ID == t.ID })
		if there || c.Settings(t).ReadReplica == "" {
			continue
		}
		if err := c.DeleteTopic(ctx, t.ID); err != nil {
			return fmt.Errorf("drop topic %s, which the source deleted: %w", t.Name, err)
		}
	}
	return nil
}

// follow makes one topic of the source known here.
func (m *Mirror) follow(ctx context.Context, t readreplica.Topic) error {
	c := m.cfg.Controller
	here := c.View().Topic(t.ID)
	if here == nil {
		nodes := slices.Repeat([][]int32{{m.cfg.Node}}, int(t.Partitions))
		_, err := c.CreateTopic(ctx, cluster.TopicSpec{Name: t.Name, ID: t.ID, Assignment: nodes,
			Configs: map[string]string{"tidewater.readreplica": m.cfg.Bucket}}, false)
		if errors.Is(err, cluster.ErrTopicExists) {
			return fmt.Errorf("%w here under another id: delete it to follow the source's", err)
		}
		return err
	}
	if int32(len(here.Partitions)) < t.Partitions {
		_, err := c.CreatePartitions(ctx, t.ID, t.Partitions, nil, false)
		return err
	}
	return nil
}

// epoch is the source's leader epoch of a partition, 0 before it is known.
func (m *Mirror) epoch(id record.PartitionID) record.LeaderEpoch {
	if p := m.source.Partition(id); p != nil {
		if o, err := p.Offsets(); err == nil {
			return max(o.Epoch, 0)
		}
	}
	return 0
}

// SourceID returns the id of the followed cluster.
func (m *Mirror) SourceID() [16]byte { return m.cfg.Source.Layout.ClusterID }

// Partition returns a followed partition, nil if the source has none of this id.
func (m *Mirror) Partition(id record.PartitionID) *readreplica.Partition {
	return m.source.Partition(id)
}

// topics reads the followed topics, and who may log in, out of the source's newest metadata.
func (m *Mirror) topics(blob []byte) ([]readreplica.Topic, error) {
	v, err := cluster.DecodeView(blob)
	if err != nil {
		return nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	if err := m.cfg.Users.Follow(v); err != nil {
		return nil, err
	}
	var out []readreplica.Topic
	for _, t := range bucket.Topics(v) {
		if !cluster.InternalTopic(t.Name) {
			out = append(out, readreplica.Topic{Name: t.Name, ID: t.ID, Partitions: t.Partitions})
		}
	}
	return out, nil
}
