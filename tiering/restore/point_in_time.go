package restore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// PointInTime is a past state of a cluster, to which Run can go back.
type PointInTime struct {
	// Source is the incarnation that ran at that time.
	Source   manifest.Layout
	Metadata *manifest.Metadata
	// Point has the offsets of the logs. If it is nil, they are restored as far as the bucket has
	// them.
	Point *manifest.Point
	// Asked is the time that the operator chose. The point is earlier if no log has changed since.
	Asked time.Time
}

// FindPointInTime returns the state of a cluster at a time: that of its newest restore point which
// is not later. newest is the cluster's newest complete incarnation.
func FindPointInTime(ctx context.Context, store objstore.Store, newest manifest.Layout, at time.Time) (*PointInTime, error) {
	oldest := int64(0)
	// A restore to a past time leaves the later points of its source in place. So a second restore
	// can choose a later time than the first.
	for n := newest.Incarnation; n > 0; n-- {
		l := newest.At(n)
		point, err := manifest.PointAt(ctx, store, l, at.UnixMilli())
		if err == nil {
			m, err := manifest.ReadPastMetadata(ctx, store, l, point.Metadata)
			return &PointInTime{Source: l, Metadata: m, Point: point, Asked: at}, err
		}
		if !errors.Is(err, objstore.ErrNotFound) {
			return nil, err
		}
		first, err := manifest.OldestPoint(ctx, store, l)
		if err != nil {
			return nil, err
		}
		// No broker has run in an incarnation without tail series, so no time belongs to it.
		if first > 0 {
			oldest = first
		} else if series, err := manifest.ListSeries(ctx, store, l); err != nil {
			return nil, err
		} else if len(series) == 0 {
			continue
		}
		// If this incarnation ran at that time, its points have expired. Those of the one before it
		// describe another time. The root has the time inside: a bucket move changes that of the object.
		root, err := manifest.ReadRoot(ctx, store, l)
		if err != nil {
			return nil, err
		}
		if time.UnixMilli(root.Created).Add(startingFor).Before(at) {
			break
		}
	}
	if oldest == 0 {
		return nil, errors.New("the bucket has no restore points of this cluster for that time: " +
			"its brokers had just started, or are too old to write them; restore without --at")
	}
	return nil, fmt.Errorf("%s is before the restore window: the oldest restore point after it is of %s; choose that time or a later one",
		at.UTC().Format(time.RFC3339), time.UnixMilli(oldest+999).UTC().Format(time.RFC3339))
}

// startingFor is how long after a restore began a time still means the state before that restore,
// if the restored cluster has no earlier point. The store's clock counts whole seconds.
const startingFor = 2 * time.Second

// FindLastWith returns the newest state of an incarnation whose metadata has something, such as a
// topic that was deleted since. It returns nil if no state in the restore window has it. The Point
// is the last one of that state, or nil.
func FindLastWith(ctx context.Context, store objstore.Store, l manifest.Layout, has func(blob []byte) (bool, error)) (*PointInTime, error) {
	numbers, err := manifest.Numbers(ctx, store, l.PastMetadataPrefix(), 0)
	if err != nil {
		return nil, err
	}
	var until int64 // when the state ended
	for _, n := range slices.Backward(numbers) {
		m, err := manifest.ReadPastMetadata(ctx, store, l, n)
		if errors.Is(err, objstore.ErrNotFound) {
			break // it has just expired, and so have all before it
		}
		if err != nil {
			return nil, err
		}
		found, err := has(m.Blob)
		if err != nil {
			return nil, err
		}
		if !found {
			until = m.Created - 1
			continue
		}
		point, err := manifest.PointAt(ctx, store, l, until)
		if errors.Is(err, objstore.ErrNotFound) {
			err = nil
		}
		return &PointInTime{Source: l, Metadata: m, Point: point}, err
	}
	return nil, nil
}

// choose sets the metadata that the plan goes by, and the incarnation whose logs it reads.
func (plan *Plan) choose(cfg *Config) (err error) {
	if at := cfg.At; at != nil {
		// Producers that began later may still run. Their ids must not be given out again.
		plan.NextProducerID = plan.Metadata.NextProducerID
		plan.Source, plan.Metadata = at.Source, at.Metadata
	}
	if plan.Blob = plan.Metadata.Blob; cfg.Edit != nil {
		plan.Blob, err = cfg.Edit(plan.Blob)
	}
	return err
}

// point returns the restore point at which the logs end, nil if they end where the bucket does.
func (cfg *Config) point() *manifest.Point {
	if cfg.At == nil {
		return nil
	}
	return cfg.At.Point
}

// partial reports whether the restore leaves out a part of the bucket on purpose.
func (cfg *Config) partial() bool { return cfg.At != nil || cfg.Edit != nil }
