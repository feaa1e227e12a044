package follower

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"sync"
	"time"

	"tidewater/broker/bucket"
	"tidewater/broker/cluster"
	"tidewater/internal/observe/problem"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/readreplica"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

const (
	// schemasTopic is the schema registry's topic. Consumers of any topic may need it.
	schemasTopic = "_schemas"
	// compareEvery is the shortest time between two reads of the metadata by Sync.
	compareEvery = time.Second
)

// TopicFilter names the topics that a read replica follows, as names or patterns of path.Match. An
// empty choice is the whole source.
type TopicFilter []string

// Validate returns an error for the first invalid pattern.
func (c TopicFilter) Validate() error {
	for _, pattern := range c {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" {
			return fmt.Errorf("%q: want a topic's name, or a pattern such as orders-*", pattern)
		}
	}
	return nil
}

// Has reports whether a topic is chosen.
func (c TopicFilter) Has(topic string) bool {
	return len(c) == 0 || topic == schemasTopic || slices.ContainsFunc(c, func(pattern string) bool {
		matches, _ := path.Match(pattern, topic) // Validate has checked the pattern
		return matches
	})
}

// of returns the chosen topics whose records are in the bucket. v is the source's metadata.
func (c TopicFilter) of(v *cluster.View) (out []readreplica.Topic) {
	for _, t := range bucket.Topics(v) {
		if !cluster.InternalTopic(t.Name) && c.Has(t.Name) {
			out = append(out, readreplica.Topic{Name: t.Name, ID: t.ID, Partitions: t.Partitions})
		}
	}
	return out
}

// Sync brings the source's topics and leader epochs into the controller of this cluster. It may
// wait for the controller, so it does not share a loop with Step.
func (f *Follower) Sync(ctx context.Context) error {
	var err error
	switch {
	case sameTopics(f.cfg.Controller.View(), f.followed()):
		f.unsynced.note(time.Now(), nil)
	case time.Since(f.compared) >= compareEvery:
		f.compared = time.Now()
		err = f.syncTopics(ctx)
		f.unsynced.note(f.compared, err)
	}
	return errors.Join(err, f.tellEpochs(ctx))
}

// syncFailure is why Sync has failed in a row, and since when. It is safe for concurrent use.
type syncFailure struct {
	mu    sync.Mutex
	err   error
	since time.Time
}

func (s *syncFailure) note(now time.Time, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil {
		s.since = now
	}
	s.err = err
}

// problems leaves out short failures, which an election or a topic's deletion can cause.
func (s *syncFailure) problems(now time.Time) []problem.Problem {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err == nil || now.Sub(s.since) < time.Minute {
		return nil
	}
	return []problem.Problem{{
		Cause:  "the topics of this read replica differ from those of its source: " + s.err.Error(),
		Remedy: "if an id is taken, wait until the earlier topic is cleaned up; otherwise correct the cause, and the replica tries again",
	}}
}

// sameTopics reports whether a view follows exactly these topics.
func sameTopics(v *cluster.View, topics []readreplica.Topic) bool {
	followed := slices.DeleteFunc(v.Topics(), func(t *cluster.Topic) bool { return !t.Followed() })
	return len(followed) == len(topics) && !slices.ContainsFunc(topics, func(t readreplica.Topic) bool { return !hasTopic(v, t) })
}

func hasTopic(v *cluster.View, t readreplica.Topic) bool {
	here := v.Topic(t.ID)
	return here != nil && int32(len(here.Partitions)) >= t.Partitions
}

// syncTopics makes the followed topics of this cluster those of the source. Every broker does that,
// possibly at the same time.
func (f *Follower) syncTopics(ctx context.Context) error {
	// Another broker may have read newer metadata than Step has, and a dropped topic loses the offsets
	// of its groups. So read the metadata again, after the view: a topic that is in the view and
	// not in that metadata was deleted.
	before := f.cfg.Controller.View()
	topics, err := f.newestTopics(ctx)
	if err != nil {
		return err
	}
	if err := f.dropOthers(ctx, before, topics); err != nil { // first: their names may have been given again
		return err
	}
	var first error
	for _, t := range topics {
		if err := f.follow(ctx, t); err != nil && !hasTopic(f.cfg.Controller.View(), t) {
			first = cmp.Or(first, fmt.Errorf("follow topic %s: %w", t.Name, err))
			// A name or an id that is taken here concerns this topic alone.
			if !errors.Is(err, cluster.ErrTopicExists) && !errors.Is(err, cluster.ErrInvalidRequest) && !errors.Is(err, cluster.ErrInvalidTopicName) {
				break
			}
		}
	}
	return first
}

// newestTopics reads the chosen topics from the bucket.
func (f *Follower) newestTopics(ctx context.Context) ([]readreplica.Topic, error) {
	store := f.cfg.Source.Store
	l, err := restore.Find(ctx, store, "", f.SourceID(), bucket.ReadTopics)
	if err != nil {
		return nil, err
	}
	newest, err := manifest.NewestMetadata(ctx, store, l)
	if err != nil {
		return nil, err
	}
	v, err := cluster.DecodeView(newest.Blob)
	if err != nil {
		return nil, fmt.Errorf("read cluster metadata: %w", err)
	}
	return f.cfg.Topics.of(v), nil
}

// tellEpochs tells the controller the leader epochs of the source. Clients fetch with
// the epoch that Metadata has, and are refused while the log is in another one.
func (f *Follower) tellEpochs(ctx context.Context) error {
	var reports []cluster.LeaderReport
	for _, t := range f.read.Load().topics {
		for n := range t.Partitions {
			id := record.PartitionID{Topic: t.ID, Partition: n}
			reports = append(reports, cluster.LeaderReport{Partition: id, Leader: f.cfg.Node, Epoch: f.Leaders.epochs.of(id, f.source.Partition(id)).shown})
		}
	}
	return f.cfg.Controller.ReportLeaders(ctx, reports) // writes only what is new
}

// dropOthers deletes the followed topics of a view that are not among followed.
func (f *Follower) dropOthers(ctx context.Context, v *cluster.View, followed []readreplica.Topic) error {
	stays := map[record.TopicID]bool{}
	for _, t := range followed {
		stays[t.ID] = true
	}
	for _, t := range v.Topics() {
		if stays[t.ID] || !t.Followed() {
			continue
		}
		if err := f.cfg.Controller.DeleteTopic(ctx, t.ID); err != nil && !errors.Is(err, cluster.ErrUnknownTopic) {
			return fmt.Errorf("drop topic %s, which is no longer followed: %w", t.Name, err)
		}
	}
	return nil
}

// follow makes one topic of the source known here.
func (f *Follower) follow(ctx context.Context, t readreplica.Topic) error {
	c := f.cfg.Controller
	placeholders := func(n int) [][]int32 { return slices.Repeat([][]int32{{f.cfg.Node}}, n) }
	here := c.View().Topic(t.ID)
	if here == nil {
		_, err := c.CreateTopic(ctx, cluster.TopicSpec{Name: t.Name, ID: t.ID, Assignment: placeholders(int(t.Partitions)),
			Configs: map[string]string{cluster.FollowedProperty: f.cfg.Bucket}}, false)
		if errors.Is(err, cluster.ErrTopicExists) {
			return fmt.Errorf("%w here under another id: delete it to follow the source's", err)
		}
		return err
	}
	if more := int(t.Partitions) - len(here.Partitions); more > 0 {
		_, err := c.CreatePartitions(ctx, t.ID, t.Partitions, placeholders(more), false)
		return err
	}
	return nil
}

// Properties returns the properties that a followed topic has on the source, including the defaults
// of its brokers.
func (f *Follower) Properties(t *cluster.Topic) map[string]string {
	v := f.SourceView()
	there := v.Topic(t.ID)
	if there == nil {
		return t.Configs
	}
	// the source has checked them
	defaults, _ := topicconfig.BrokerDefaults(topicconfig.Merge(v.BrokerConfigs(cluster.ClusterDefault), v.Inherited(nil)))
	return topicconfig.Merge(topicconfig.Merge(defaults, there.Configs), t.Configs)
}
