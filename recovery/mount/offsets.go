package mount

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"tidewater/broker/cluster"
	"tidewater/broker/coordinator/group"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/security/auth"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// A new topic gets the offsets that its groups had, except where a group has one already:
//
//	unmount   coordinators ▸ an object in the bucket ▸ release ▸ offer
//	mount     offer ▸ create the topic ▸ coordinators
//	restore   __consumer_offsets in the bucket, as it was at that time ▸ create the topic ▸ coordinators

// Groups reaches the coordinators of the cluster's groups. Each function can be called again after
// an error.
type Groups struct {
	// CreateTopic creates __consumer_offsets unless it exists.
	CreateTopic func(context.Context) error
	// Read fails with group.ErrTooManyOffsets above bytesMax.
	Read func(ctx context.Context, topic string, bytesMax int) (group.TopicOffsets, error)
	// Add commits offsets where their groups have none. It returns the groups that keep others.
	Add func(ctx context.Context, topic string, offsets group.TopicOffsets) (kept []string, err error)
	// SetTransform stores a transform whose group has got its position back.
	SetTransform func(context.Context, cluster.Transform) (*cluster.Transform, error)
}

// offsetsBytesMax limits the memory for the offsets of a restored or unmounted topic.
const offsetsBytesMax = 64 << 20

// awaitGroups waits until all coordinators answer, if there are offsets for them. Consumers may be
// waiting for the topic, so the coordinators get ready before it exists.
func (j *job) awaitGroups(ctx context.Context, topic string, offsets group.TopicOffsets) error {
	if len(offsets) == 0 || j.cfg.Groups == nil {
		return nil
	}
	return j.await(ctx, func() error {
		if err := j.cfg.Groups.CreateTopic(ctx); err != nil {
			return err
		}
		if _, err := j.cfg.Groups.Read(ctx, topic, offsetsBytesMax); !errors.Is(err, group.ErrTooManyOffsets) {
			return err
		}
		return nil // a coordinator has answered, and the offsets are not needed
	})
}

// addOffsets commits the offsets of a topic that exists.
func (j *job) addOffsets(ctx context.Context, from *sourceTopic, topic cluster.TopicRef, offsets group.TopicOffsets) error {
	if j.cfg.Groups == nil {
		return nil
	}
	// Consumers may be waiting for the topic, so their groups come first.
	err := j.addConsumerOffsets(ctx, topic.Name, offsets)
	j.returnInput(ctx, from, topic, offsets)
	return err
}

func (j *job) addConsumerOffsets(ctx context.Context, topic string, offsets group.TopicOffsets) error {
	// The position of a transform is for its own input. A copy would never expire.
	offsets = maps.Clone(offsets)
	for id := range offsets {
		if auth.OfTransform(auth.Group, id) {
			delete(offsets, id)
		}
	}
	if len(offsets) == 0 {
		return nil
	}
	groups := slices.Sorted(maps.Keys(offsets))
	var kept []string
	if err := j.await(ctx, func() (err error) {
		kept, err = j.cfg.Groups.Add(ctx, topic, offsets)
		return err
	}); err != nil {
		return fmt.Errorf("topic %s exists, but these groups may lack their offsets in it: %s: %w", topic, some(groups), err)
	}
	if groups = slices.DeleteFunc(groups, func(id string) bool { return slices.Contains(kept, id) }); len(groups) > 0 {
		j.note("groups that continue at their old offsets: %s", some(groups))
	}
	if len(kept) > 0 {
		j.note("groups that keep the offsets that they have here: %s", some(kept))
	}
	return nil
}

// namesMax is how many groups or ids a message names.
const namesMax = 50

// some lists the first items, and says how many more there are.
func some[T any](items []T) string {
	var names []string
	for _, item := range items[:min(len(items), namesMax)] {
		names = append(names, fmt.Sprint(item))
	}
	if more := len(items) - namesMax; more > 0 {
		names = append(names, fmt.Sprintf("and %d more", more))
	}
	return strings.Join(names, ", ")
}

// pastOffsets returns the offsets that the groups had in a restored topic. last is the result of
// moment, and logs are those of the new topic.
func (j *job) pastOffsets(ctx context.Context, at *restore.PointInTime, v *cluster.View, last *manifest.Point, logs []Log) (group.TopicOffsets, error) {
	if j.cfg.Groups == nil {
		return nil, nil
	}
	j.step("reading the offsets of groups")
	found, err := j.readOffsets(ctx, at, v, last)
	if errors.Is(err, errShortened) {
		// The last restore point that has the topic still names the records from before its deletion.
		found, err = j.readOffsets(ctx, &restore.PointInTime{Source: at.Source, Metadata: at.Metadata, Point: last}, v, nil)
	}
	if err != nil {
		return nil, err
	}
	for id, offsets := range found {
		offsets = slices.DeleteFunc(offsets, func(o group.PartitionOffset) bool { return int(o.Partition) >= len(logs) })
		for i, o := range offsets {
			// Above the end, the group would skip the next records.
			offsets[i].Offset = min(o.Offset, int64(logs[o.Partition].End))
		}
		if found[id] = offsets; len(offsets) == 0 {
			delete(found, id)
		}
	}
	return found, nil
}

// errShortened: __consumer_offsets has dropped the records of a deleted topic's offsets.
var errShortened = errors.New("the log of offsets was shortened since the deletion")

// readOffsets replays __consumer_offsets up to a moment. The deletion of a topic also deletes its
// offsets. So for a deleted topic, no deletion counts after last, its last restore point.
func (j *job) readOffsets(ctx context.Context, at *restore.PointInTime, v *cluster.View, last *manifest.Point) (group.TopicOffsets, error) {
	t := v.TopicByName(cluster.ConsumerOffsetsTopic)
	if t == nil {
		return nil, nil
	}
	if !j.cfg.Controller.Settings(t).Tiered {
		return nil, fmt.Errorf("%s was not tiered", t.Name)
	}
	dir := filepath.Join(j.cfg.Dir, j.id+"-offsets")
	defer os.RemoveAll(dir)
	overlay, err := objstore.NewOverlay(j.cfg.Store, dir)
	if err != nil {
		return nil, err
	}
	restored, err := j.rehearseLogs(ctx, overlay, at, v, restore.Topic{Name: t.Name, ID: t.ID, Partitions: int32(len(t.Partitions))})
	if err != nil {
		return nil, err
	}
	found, room := group.TopicOffsets{}, &group.ForeignBudget{BytesMax: offsetsBytesMax}
	for _, p := range restored.Plan.Partitions[:len(t.Partitions)] {
		keepFrom := record.Offset(math.MaxInt64)
		if last != nil {
			if keepFrom = last.Spans()[p.Dir.ID].End; p.LogStart > last.Spans()[p.Dir.ID].Start {
				return nil, errShortened
			}
		}
		if len(p.Missing) > 0 {
			j.note("some groups may lack their offsets, or have older ones: the bucket no longer has all of %s-%d", t.Name, p.Dir.ID.Partition)
		}
		table := group.NewForeignOffsets(room, func(topic string) bool { return topic == j.Topic })
		table.LostFrom = func(topic string, partition int32, epoch record.LeaderEpoch) (record.Offset, bool) {
			if p := v.PartitionOf(record.PartitionID{Topic: v.TopicByName(topic).ID, Partition: partition}); p != nil {
				return p.LostFrom(epoch)
			}
			return 0, false
		}
		log, err := openLog(overlay, p.Dir)
		if err != nil {
			return nil, err
		}
		var reader record.Reader
		if err := log.Scan(ctx, p.LogStart, p.End, func(b record.Batch) error {
			table.KeepDeleted = b.BaseOffset() >= keepFrom
			return table.Take(&reader, b)
		}); err != nil {
			return nil, fmt.Errorf("read %s-%d: %w", t.Name, p.Dir.ID.Partition, err)
		}
		if !table.AddTo(found, j.Topic) {
			return nil, fmt.Errorf("they take more than %d MiB", offsetsBytesMax>>20)
		}
	}
	return found, nil
}

// openLog returns a reader of a log in a bucket, which caches nothing on disk.
func openLog(store objstore.Store, dir manifest.Dir) (*remote.Partition, error) {
	cache, err := remote.OpenCache(remote.CacheConfig{})
	if err != nil {
		return nil, err
	}
	return remote.New(remote.Config{Store: store, Cache: cache, Dir: dir}), nil
}
