package mount

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"tidewater/broker/bucket"
	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/broker/log/partition"
	"tidewater/internal/featurelevel"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/recovery/restored"
	"tidewater/schema"
	"tidewater/tiering/manifest"
	"tidewater/tiering/restore"
)

// sourceTopic is a topic whose logs are in a bucket, and that no broker writes there.
type sourceTopic struct {
	store      objstore.Store
	layout     manifest.Layout
	name       string
	id         record.TopicID
	partitions int32
	replicas   int
	configs    map[string]string
	// groups are the offsets of its groups. Only an offer has schemas.
	groups  group.TopicOffsets
	schemas []schema.CarriedVersion
	sampled bool // see TopicOffer.Sampled
}

func dirOf(l manifest.Layout, topic string, id record.TopicID, number int32) manifest.Dir {
	return manifest.Dir{Layout: l, Topic: topic, ID: record.PartitionID{Topic: id, Partition: number}}
}

// plan returns the new topic, after it has checked that the cluster can create it.
func (j *job) plan(ctx context.Context, from *sourceTopic, id record.TopicID) (cluster.TopicSpec, error) {
	v, err := j.cfg.Controller.Fresh(ctx)
	if err != nil {
		return cluster.TopicSpec{}, err
	}
	spec := cluster.TopicSpec{Name: cmp.Or(j.As, from.name), ID: id, Partitions: from.partitions, Configs: tieredConfigs(from.configs),
		ReplicationFactor: cmp.Or(j.Replicas, int16(min(from.replicas, len(v.Brokers()))))}
	maps.Copy(spec.Configs, j.Configs)
	switch s := j.cfg.Controller.Settings(&cluster.Topic{Configs: spec.Configs}); {
	case reserved(spec.Name) || reserved(from.name):
		return spec, errReserved
	case v.TopicByName(spec.Name) != nil:
		return spec, fmt.Errorf("topic %s exists and is never overwritten: choose another name with --as", spec.Name)
	case !s.Tiered || s.ReadReplica != "":
		return spec, fmt.Errorf("the new topic must be tiered, because its records are in the bucket: " +
			"do not set remote.storage.enable or tidewater.readreplica")
	}
	return spec, j.cfg.Controller.MountTopic(ctx, spec, true)
}

// noteNewHashes warns if the new name of a topic changes its hashes, whose default scope it is.
func (j *job) noteNewHashes(from *sourceTopic, spec cluster.TopicSpec) {
	byName := func(m topicconfig.Mask) bool {
		return m.Action == topicconfig.MaskHash && (m.With == "" || m.With == `""`)
	}
	if topic := (cluster.Topic{Configs: spec.Configs}); spec.Name != from.name && slices.ContainsFunc(topic.Policy().Masks, byName) {
		j.note(`new hashes will differ from the stored ones, because they depend on the topic's name: `+
			`before producers use %s, replace hash by hash "topic:%s" in %s`, spec.Name, from.name, topicconfig.PolicyMasks)
	}
}

// reserved reports whether a topic holds the state of brokers.
func reserved(name string) bool { return cluster.InternalTopic(name) || name == schema.Topic }

var errReserved = fmt.Errorf("the topics of groups, transactions and schemas belong to their cluster: 'tidewater restore' brings them back with it")

// startObject is the object at manifest.Dir.Start.
type startObject struct {
	Version int `json:"version"`
	// State is the JSON of a partition.RestoredState, and CRC its checksum.
	State json.RawMessage `json:"state"`
	CRC   uint32          `json:"crc"`
}

// formatVersion is that of all objects of this package. It is the lowest feature level, so that no
// mount claims a topic whose records this build cannot read.
const formatVersion = featurelevel.Min

// prepare stores the first manifest and the start of each new partition. copied is that of
// restore.Adoption, and must be safe for concurrent use.
func (j *job) prepare(ctx context.Context, from *sourceTopic, spec cluster.TopicSpec, copied func(int64)) (logs []Log, err error) {
	work := restore.NewWorkspace(j.cfg.Dir)
	defer work.Close()
	logs = make([]Log, from.partitions)
	var begun atomic.Int32
	return logs, j.cfg.AtOnce.Run(ctx, len(logs), func(ctx context.Context, i int) error {
		n := int32(i)
		if copied == nil {
			j.step("preparing partition %d of %d", begun.Add(1), from.partitions)
		}
		to := restore.Adoption{Store: j.cfg.Store, Dir: dirOf(j.cfg.Layout, spec.Name, spec.ID, n), Writer: "mount" + j.id, Copied: copied, Work: work}
		first, err := restored.Adopt(ctx, from.store, dirOf(from.layout, from.name, from.id, n), to, j.cfg.Now)
		if err != nil {
			return fmt.Errorf("partition %d: %w", n, err)
		}
		state, err := json.Marshal(first)
		if err != nil {
			return err
		}
		// The start of an earlier attempt stays. It is for the same log.
		if _, err := createJSON(ctx, j.cfg.Store, to.Dir.Start(), startObject{formatVersion, state, manifest.CRC(state)}); err != nil {
			return fmt.Errorf("partition %d: %w", n, err)
		}
		logs[n] = Log{Start: first.LogStart, End: first.Next}
		return nil
	})
}

// leaderWait bounds how long a job waits for the leaders of its new topic.
const leaderWait = 10 * time.Second

// create creates the topic with the offsets of its groups, and waits for a bounded time until
// clients can use it. Call awaitGroups first.
func (j *job) create(ctx context.Context, from *sourceTopic, spec cluster.TopicSpec, offsets group.TopicOffsets) error {
	j.step("creating topic %s", spec.Name)
	if err := j.cfg.Controller.MountTopic(ctx, spec, false); err != nil {
		return err
	}
	if err := j.addOffsets(ctx, from, cluster.TopicRef{ID: spec.ID, Name: spec.Name}, offsets); err != nil {
		return err
	}
	ctx, stop := context.WithTimeout(ctx, leaderWait)
	defer stop()
	// Clients ask again for leaders that are late.
	_, _ = j.cfg.Controller.WaitView(ctx, func(v *cluster.View) bool {
		t := v.Topic(spec.ID)
		return t == nil || !slices.ContainsFunc(t.Partitions, func(p cluster.Partition) bool { return p.Leader == cluster.NoLeader })
	})
	return nil
}

// StartReader reads what the replicas of mounted partitions begin with.
type StartReader struct {
	Store  objstore.Store
	Layout manifest.Layout
	// failed is when the bucket last failed to answer, in ns since the Unix epoch.
	failed atomic.Int64
}

// StartsIn returns replicas.Config.Mounted for a broker that runs until ctx ends. b is nil if it
// has no bucket.
func StartsIn(ctx context.Context, b *bucket.Bucket) func(topic string, id record.PartitionID) (*partition.RestoredState, error) {
	if b == nil {
		return func(string, record.PartitionID) (*partition.RestoredState, error) {
			return nil, errors.New("its records are in the bucket: set --bucket")
		}
	}
	starts := &StartReader{Store: b.Store(), Layout: b.Layout()}
	return func(topic string, id record.PartitionID) (*partition.RestoredState, error) {
		return starts.Read(ctx, topic, id)
	}
}

// The broker opens no other replica while it waits for a start. So the wait is short, and after a
// failure it does not ask for a while.
const startTimeout, startPause = 5 * time.Second, 5 * time.Second

// Read returns the start of a partition.
func (s *StartReader) Read(ctx context.Context, topic string, id record.PartitionID) (*partition.RestoredState, error) {
	if time.Since(time.Unix(0, s.failed.Load())) < startPause {
		return nil, fmt.Errorf("read the start of a mounted partition: %w", objstore.ErrUnavailable)
	}
	ctx, stop := context.WithTimeout(ctx, startTimeout)
	defer stop()
	key := manifest.Dir{Layout: s.Layout, Topic: topic, ID: id}.Start()
	var object startObject
	if err := getJSON(ctx, s.Store, key, &object); err != nil {
		if ctx.Err() != nil {
			s.failed.Store(time.Now().UnixNano())
		}
		return nil, fmt.Errorf("read the start of a mounted partition: %w", err)
	}
	var first partition.RestoredState
	if manifest.CRC(object.State) != object.CRC || json.Unmarshal(object.State, &first) != nil {
		return nil, fmt.Errorf("read %s: %w", key, manifest.ErrCorrupt)
	}
	return &first, nil
}

// createJSON is manifest.Create for a JSON object.
func createJSON(ctx context.Context, store objstore.Store, key string, value any) (found bool, err error) {
	body, err := json.Marshal(value)
	if err != nil {
		return false, err
	}
	return manifest.Create(ctx, store, key, body)
}

func getJSON(ctx context.Context, store objstore.Store, key string, into any) error {
	body, err := store.Get(ctx, key, 0, -1)
	if err != nil {
		return err
	}
	var head struct{ Version int }
	if json.Unmarshal(body, &head) == nil && head.Version > formatVersion {
		return fmt.Errorf("read %s: %w", key, manifest.ErrVersion)
	}
	if head.Version > 0 && head.Version < featurelevel.Min {
		return featurelevel.TooOld("object " + key)
	}
	if err := json.Unmarshal(body, into); err != nil {
		return fmt.Errorf("read %s: %w: %w", key, manifest.ErrCorrupt, err)
	}
	return nil
}
