package mount

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"tidewater/broker/cluster"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/recovery/restored"
	"tidewater/tiering/archive"
	"tidewater/tiering/manifest"
	"tidewater/tiering/remote"
	"tidewater/tiering/restore"
)

// restore creates a topic with a copy of the records that another one has or had.
func (j *job) restore(ctx context.Context) (Result, error) {
	j.step("reading the bucket")
	at, last, err := j.moment(ctx)
	if err != nil {
		return Result{}, err
	}
	v, err := cluster.DecodeView(at.Metadata.Blob)
	if err != nil {
		return Result{}, err
	}
	t := v.TopicByName(j.Topic)
	if t == nil {
		return Result{}, errors.New("the cluster had no such topic at that time: choose another time with --at")
	}
	if !j.cfg.Controller.Settings(t).Tiered {
		return Result{}, errors.New("it was not tiered, so the bucket has none of its records")
	}
	from := &sourceTopic{name: t.Name, id: t.ID, partitions: int32(len(t.Partitions)), replicas: t.ReplicationFactor(), configs: t.Configs}
	id, err := j.cfg.Controller.NewTopicID()
	if err != nil {
		return Result{}, err
	}
	spec, err := j.plan(ctx, from, id)
	if err != nil {
		return Result{}, err
	}
	if now := j.cfg.Controller.View().TopicByName(t.Name); now != nil && !now.PolicyHoldsIn(spec.Configs) {
		j.note("the new topic lacks the present policy of %s: set it with -c, or before producers use the new topic", t.Name)
	}
	j.noteNewHashes(from, spec)
	dir := filepath.Join(j.cfg.Dir, j.id)
	defer os.RemoveAll(dir)
	if from.store, err = objstore.NewOverlay(j.cfg.Store, dir); err != nil {
		return Result{}, err
	}
	var ends map[record.PartitionID]manifest.Span
	if last != nil {
		ends = last.Spans()
	}
	result, err := j.rehearse(ctx, from, at, v, ends)
	if result.Topic = spec.Name; err != nil {
		return result, err
	}
	if err := checkRecords(result.Logs); err != nil || j.DryRun {
		return result, err
	}
	offsets, err := j.pastOffsets(ctx, at, v, last, result.Logs)
	if err != nil {
		// The records matter more, and may leave the bucket soon.
		j.note("the groups have no offsets in the new topic, set them with 'tidewater group seek': %v", err)
	}
	var bytes atomic.Int64
	_, err = j.prepare(ctx, from, spec, func(n int64) {
		j.step("copied %d MiB", bytes.Add(n)>>20)
	})
	if err == nil {
		err = j.saveRestoredOrigin(ctx, from, at, spec)
	}
	if err != nil {
		err = fmt.Errorf("copy its records: %w", err)
	} else {
		err = j.awaitGroups(ctx, spec.Name, offsets)
	}
	if err != nil {
		// No topic has this id, so the copies go the way of a deleted topic's objects.
		return result, errors.Join(err, archive.MarkDeleted(ctx, j.cfg.Store, j.cfg.Layout, spec.Name, id))
	}
	return result, j.create(ctx, from, spec, offsets)
}

// checkRecords returns an error if the bucket has lost all records of a topic. An empty topic would
// look like a success, and take the name.
func checkRecords(logs []Log) error {
	var missing record.Offset
	for _, l := range logs {
		if l.End > l.Start {
			return nil
		}
		for _, span := range l.Missing {
			missing += span.End - span.Start
		}
	}
	if missing == 0 {
		return nil
	}
	return fmt.Errorf("the bucket has none of its %d records any more, so no topic was created: deleted records stay only for --delete-grace of the brokers",
		missing)
}

// moment returns the state of the cluster from which the topic is restored. last is the last
// restore point of a deleted topic, if there is one.
func (j *job) moment(ctx context.Context) (at *restore.PointInTime, last *manifest.Point, err error) {
	if !j.At.IsZero() {
		at, err = restore.FindPointInTime(ctx, j.cfg.Store, j.cfg.Layout, j.At)
		return at, nil, err
	}
	// The point is read first, so it is not newer than the newest metadata that is read below.
	newest, err := manifest.PointAt(ctx, j.cfg.Store, j.cfg.Layout, j.cfg.Now().UnixMilli())
	if err != nil && !errors.Is(err, objstore.ErrNotFound) && !errors.Is(err, manifest.ErrCorrupt) {
		return nil, nil, err
	}
	var topic *cluster.Topic
	at, err = restore.FindLastWith(ctx, j.cfg.Store, j.cfg.Layout, func(blob []byte) (bool, error) {
		v, err := cluster.DecodeView(blob)
		if err == nil {
			topic = v.TopicByName(j.Topic)
		}
		return topic != nil, err
	})
	if err == nil && at == nil {
		err = errors.New("the bucket knows no such topic within the restore window; " +
			"if the cluster was restored since it had the topic, add --at with a time before that")
	}
	if err != nil {
		return nil, nil, err
	}
	last, at.Point = at.Point, nil
	// Right after a deletion, the bucket's metadata still has the topic, while the log of offsets may
	// already have deleted its offsets. The newest point is then the topic's last one.
	if last == nil && newest != nil && newest.Metadata <= at.Metadata.Number && j.cfg.Controller.View().Topic(topic.ID) == nil {
		last = newest
	}
	return at, last, nil
}

// rehearse restores the topic, with the state of transactions, into the overlay from.store. The
// logs there end at the wanted time, and have no open transaction.
func (j *job) rehearse(ctx context.Context, from *sourceTopic, at *restore.PointInTime, v *cluster.View,
	last map[record.PartitionID]manifest.Span,
) (r Result, err error) {
	found, err := j.rehearseLogs(ctx, from.store, at, v, restore.Topic{Name: from.name, ID: from.id, Partitions: from.partitions})
	if err != nil {
		return r, err
	}
	if from.layout = found.Plan.Layout; at.Point != nil {
		r.At = time.UnixMilli(at.Point.Created)
	}
	for _, p := range found.Plan.Partitions[:from.partitions] {
		log := Log{Start: p.LogStart, End: p.End, Later: p.Later, Missing: p.Missing}
		if end := max(p.Behind, p.Acked, last[p.Dir.ID].End); end > p.Fork {
			log.Missing = append(log.Missing, manifest.Span{Start: p.Fork, End: end})
		}
		log.Torn = slices.ContainsFunc(found.Plan.Lost, func(x manifest.LostPart) bool { return x.Topic == from.name && x.Partition == p.Dir.ID.Partition })
		for _, x := range found.Plan.Aborted {
			if x.Topic == from.name && x.Partition == p.Dir.ID.Partition {
				log.Aborted += x.Transactions
			}
		}
		r.Logs = append(r.Logs, log)
	}
	return r, nil
}

// rehearseLogs restores one topic, and the state of transactions, into an overlay of the bucket.
func (j *job) rehearseLogs(ctx context.Context, overlay objstore.Store, at *restore.PointInTime, v *cluster.View,
	topic restore.Topic,
) (*restored.Cluster, error) {
	topics := []restore.Topic{topic}
	if t := v.TopicByName(cluster.TransactionStateTopic); t != nil {
		topics = append(topics, restore.Topic{Name: t.Name, ID: t.ID, Partitions: int32(len(t.Partitions))})
	}
	cache, err := remote.OpenCache(remote.CacheConfig{})
	if err != nil {
		return nil, err
	}
	created := func(topic string) int64 { return v.TopicByName(topic).CreatedMs } // v has all of topics
	return restored.Run(ctx, restored.Config{
		Cache: cache, ScratchDir: j.cfg.Dir,
		Restore: restore.Config{Store: overlay, Tenant: j.cfg.Layout.Tenant, ClusterID: j.cfg.Layout.ClusterID, Writer: j.id, At: at, Now: j.cfg.Now,
			AtOnce: j.cfg.AtOnce, Progress: func(step string, done, all int) { j.step("%s: %d of %d", step, done, all) },
			Topics: func([]byte) ([]restore.Topic, error) { return topics, nil }},
		Metadata: func([]byte) (restored.Metadata, error) {
			return restored.Metadata{Has: func(string, int32) bool { return true }, Created: created,
				HasTable: func(name string) bool { return v.TopicByName(name).OwnSettings().Iceberg.On() }}, nil
		},
	})
}
