package tables

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidewater/catalog/server"
	"tidewater/iceberg/history"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// originsMax bounds a chain of topics of which each was mounted or restored from the one before,
// and none has its table yet.
const originsMax = 16

// originReader reads which topics the mounted and restored topics of a cluster continue.
type originReader struct {
	warehouse *openedWarehouse
	layout    manifest.Layout
}

// origin is a manifest.Origin with typed values.
type origin struct {
	*manifest.Origin
	layout manifest.Layout
	topic  record.TopicID
}

// read returns the topic whose tables have the history of a topic, or nil if the topic needs none.
func (o originReader) read(ctx context.Context, topic record.TopicID) (found *origin, _ error) {
	l := o.layout
	// The old topic may have been mounted or restored itself, and may never have got its table.
	for range originsMax {
		stored, err := manifest.ReadOrigin(ctx, o.warehouse.Store, l, topic)
		if stored == nil {
			return found, err
		}
		cluster, errCluster := manifest.ParseClusterName(stored.Cluster)
		id, errID := record.ParseTopicID(stored.TopicID)
		if err := errors.Join(errCluster, errID); err != nil {
			return nil, fmt.Errorf("read the origin of topic %s: %w: %w", topic, manifest.ErrCorrupt, err)
		}
		if found != nil {
			for p, log := range stored.Logs {
				later := found.Logs[p]
				stored.Logs[p] = manifest.OriginLog{End: min(log.End, later.End), Uncommitted: slices.Concat(log.Uncommitted, later.Uncommitted),
					Aborted: log.Aborted.With(later.Aborted)}
			}
		}
		l, topic = manifest.Layout{Tenant: l.Tenant, ClusterID: cluster, Incarnation: stored.Incarnation}, id
		found = &origin{stored, l, topic}
	}
	return found, nil
}

// of is history.Config.Origin for a topic.
func (o originReader) of(ctx context.Context, topic record.TopicID) (*history.Origin, error) {
	from, err := o.read(ctx, topic)
	if from == nil {
		return nil, err
	}
	store := o.warehouse.Store
	newest, err := manifest.NewestIncarnation(ctx, store, from.layout)
	if err != nil {
		return nil, err
	}
	tables, err := server.New(catalogConfig(&o.warehouse.Bucket, store, from.layout))
	if err != nil {
		return nil, fmt.Errorf("open the catalog of cluster %s: %w", from.Cluster, err)
	}
	past := history.PointInTime{Source: uint64(from.Incarnation)}
	if from.AtMs != 0 {
		past.At = time.UnixMilli(from.AtMs)
	}
	return &history.Origin{Catalog: tables, Ident: Ident(from.Topic, from.Namespace), Topic: from.topic, Past: past, Newest: uint64(newest),
		Forks: func(ctx context.Context, incarnation uint64) (map[int32]history.Fork, error) {
			return o.forks(ctx, from, incarnation)
		},
		Done: func(ctx context.Context) error { return manifest.ForgetOrigin(ctx, store, o.layout, topic) },
	}, nil
}

// forks returns how much of the new topic's logs is the same as the old topic's in an incarnation.
func (o originReader) forks(ctx context.Context, from *origin, incarnation uint64) (map[int32]history.Fork, error) {
	var between Forks
	if incarnation != uint64(from.Incarnation) {
		var err error
		// Without the forks of the restores in between, the table counts as it did for its own committer.
		if between, err = ReadForks(ctx, o.warehouse.Store, from.layout, incarnation); err != nil {
			return nil, err
		}
	}
	forks := map[int32]history.Fork{}
	for p, log := range from.Logs {
		f := history.Fork{End: log.End, Uncommitted: log.Uncommitted, Aborted: abortedSpans(log.Aborted), Base: min(incarnation, uint64(from.Incarnation))}
		if between != nil {
			other := between[from.topic][p]
			f.End, f.Uncommitted = min(f.End, other.End), slices.Concat(f.Uncommitted, other.Uncommitted)
			for first, spans := range other.Aborted { // the order does not matter
				f.Aborted[first] = append(f.Aborted[first], spans...)
			}
			f.Base, f.Pasts = other.Base, other.Pasts
		}
		forks[p] = f
	}
	return forks, nil
}

// heirOf returns a topic that has yet to copy the tables of a deleted one, or zero. Only topics
// count for which copies is true.
func (o originReader) heirOf(ctx context.Context, deleted record.TopicID, copies func(record.TopicID) bool) (record.TopicID, error) {
	prefix := o.layout.OriginPrefix()
	for after, more := "", true; more; {
		page, err := o.warehouse.Store.List(ctx, prefix, after, 0)
		if err != nil {
			return record.TopicID{}, fmt.Errorf("list the origins of restored topics: %w", err)
		}
		for _, object := range page.Objects {
			after = object.Key
			heir, err := record.ParseTopicID(strings.TrimPrefix(object.Key, prefix))
			if err != nil || !copies(heir) {
				continue
			}
			if from, err := o.read(ctx, heir); err != nil && !errors.Is(err, manifest.ErrCorrupt) || from != nil && from.topic == deleted {
				return heir, err
			}
		}
		more = page.More && len(page.Objects) > 0
	}
	return record.TopicID{}, nil
}
