package restore

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// lineage says how the complete incarnations of a cluster descend from each other.
type lineage struct {
	// forks has an entry for each incarnation that a restore has made. If its fork is missing or
	// damaged, the entry has only the source.
	forks map[uint32]*Fork
	began map[uint32]time.Time // by the store's clock
}

// readLineage reads the incarnations up to newest.
func readLineage(ctx context.Context, store objstore.Store, newest manifest.Layout) (*lineage, error) {
	l := &lineage{forks: map[uint32]*Fork{}, began: map[uint32]time.Time{}}
	for n := uint32(2); n <= newest.Incarnation; n++ {
		complete, err := manifest.Complete(ctx, store, newest.At(n))
		if err != nil {
			return nil, err
		}
		if !complete {
			continue
		}
		root, err := manifest.ReadRoot(ctx, store, newest.At(n))
		if err != nil {
			return nil, err
		}
		f, err := readFork(ctx, store, newest.At(n))
		if err != nil {
			return nil, err
		}
		f.Source = root.Parent
		l.forks[n], l.began[n] = f, time.UnixMilli(root.Created)
	}
	return l, nil
}

// readFork returns the fork of an incarnation, or an empty one if it is missing or damaged.
func readFork(ctx context.Context, store objstore.Store, l manifest.Layout) (*Fork, error) {
	f := &Fork{}
	err := getJSON(ctx, store, forkKey(l), f)
	if errors.Is(err, objstore.ErrNotFound) || errors.Is(err, manifest.ErrCorrupt) {
		return &Fork{}, nil
	}
	return f, err
}

// children returns the incarnations that were restored from one, in ascending order.
func (l *lineage) children(source uint32) []uint32 {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(l.forks)), func(n uint32) bool { return l.forks[n].Source != source })
}

// partial reports whether the restore of an incarnation may have left out a part of its source.
func (l *lineage) partial(n uint32) bool { return !l.forks[n].Whole }

// has reports whether the restore has brought back a topic.
func (f *Fork) has(topic record.TopicID) bool {
	id := topic.String()
	return slices.ContainsFunc(f.Partitions, func(p ForkPartition) bool { return p.TopicID == id })
}

// successors is what later incarnations have done with the logs of the source of a restore.
type successors struct {
	// copies are the segments that a whole restore has made from the source's tail objects. Only their
	// keys and offsets are known.
	copies map[record.PartitionID][]manifest.Entry
	// deleting are the folders of the topics whose objects are being deleted.
	deleting map[string]bool
}

// readSuccessors reads the incarnations from source on, and before own. The caller has taken own,
// so no further deletion of a topic can begin (archive.Reaper).
func readSuccessors(ctx context.Context, store objstore.Store, source, own manifest.Layout) (*successors, error) {
	s := &successors{copies: map[record.PartitionID][]manifest.Entry{}, deleting: map[string]bool{}}
	for n := source.Incarnation; n < own.Incarnation; n++ {
		l := source.At(n)
		// A cluster deletes one topic at a time, and leaves a mark only where that failed.
		marks, err := store.List(ctx, l.DeletingPrefix(), "", 0)
		if err != nil {
			return nil, err
		}
		for _, o := range marks.Objects {
			s.deleting[o.Key[len(l.DeletingPrefix()):]] = true
		}
		f, err := readFork(ctx, store, l)
		if err != nil {
			return nil, err
		}
		if f.Source != source.Incarnation || !f.Whole {
			continue
		}
		// A restore that failed has a fork, too. No cluster looks after its segments.
		if complete, err := manifest.Complete(ctx, store, l); err != nil {
			return nil, err
		} else if complete {
			s.addCopies(f)
		}
	}
	return s, nil
}

func (s *successors) addCopies(f *Fork) {
	for _, p := range f.Partitions {
		topic, err := record.ParseTopicID(p.TopicID)
		if err != nil {
			continue // the restore names these records as missing
		}
		var objects []manifest.Retired
		for _, key := range p.Copies {
			objects = append(objects, manifest.Retired{Key: key})
		}
		s.copies[record.PartitionID{Topic: topic, Partition: p.Partition}] = retiredSegments(objects)
	}
}

// markTopics stores what the new incarnation has decided about the topics that it does not restore.
func (plan *Plan) markTopics(ctx context.Context, cfg Config, restored []Topic) error {
	all, err := cfg.Topics(plan.Metadata.Blob)
	if err != nil {
		return err
	}
	has := map[record.TopicID]bool{}
	for _, t := range restored {
		has[t.ID] = true
	}
	// A topic that is left out may have been deleted after the restore point. It stays all the same.
	left := slices.DeleteFunc(slices.Clone(all), func(t Topic) bool { return has[t.ID] })
	if err := cfg.Each(ctx, len(left), func(ctx context.Context, i int) error {
		return manifest.Mark(ctx, cfg.Store, plan.Layout.LeftOut(manifest.TopicFolder(left[i].Name, left[i].ID)), left[i].Name)
	}); err != nil || cfg.Discarded == nil {
		return err
	}
	discarded, err := cfg.Discarded(plan.Blob)
	if err != nil {
		return err
	}
	// The topic may be tiered again. Its new objects must not look like those of a restored topic,
	// which would keep the old ones for good.
	if err := cfg.Each(ctx, len(discarded), func(ctx context.Context, i int) error {
		return manifest.Mark(ctx, cfg.Store, plan.Layout.BeginsEmpty(manifest.TopicFolder(discarded[i].Name, discarded[i].ID)), discarded[i].Name)
	}); err != nil {
		return err
	}
	return plan.markDiscarded(ctx, cfg)
}

// markDiscarded orders the deletion that the source may not have finished for the topics whose
// tiering is off at the restore point, also for those that are left out. The new incarnation has no
// manifests for them, so their objects go the way of a deleted topic's.
func (plan *Plan) markDiscarded(ctx context.Context, cfg Config) error {
	discarded, err := cfg.Discarded(plan.Metadata.Blob)
	if err != nil || len(discarded) == 0 {
		return err
	}
	// The source may have tiered a topic again after the restore point, and may have kept those objects
	// when it deleted the topic. They are in the same folder. So the order must still hold at the end.
	last, err := manifest.NewestMetadata(ctx, cfg.Store, plan.Source)
	if err != nil {
		return err
	}
	ordered, err := cfg.Discarded(last.Blob)
	if err != nil {
		return err
	}
	still := map[record.TopicID]bool{}
	for _, t := range ordered {
		still[t.ID] = true
	}
	discarded = slices.DeleteFunc(discarded, func(t Topic) bool { return !still[t.ID] })
	return cfg.Each(ctx, len(discarded), func(ctx context.Context, i int) error {
		t, folder := discarded[i], manifest.TopicFolder(discarded[i].Name, discarded[i].ID)
		// If it has also unmounted the topic, the objects belong to the offer.
		if _, err := cfg.Store.Head(ctx, plan.Source.Offer(t.Name, t.ID)); !errors.Is(err, objstore.ErrNotFound) {
			return err
		}
		// A source that began without objects and has written none has ordered no deletion. The restore
		// that made it has decided about the earlier folders.
		page, err := cfg.Store.List(ctx, plan.Source.Prefix()+folder+"/", "", 2)
		if err != nil || len(page.Objects) == 1 && page.Objects[0].Key == plan.Source.BeginsEmpty(folder) {
			return err
		}
		return manifest.Mark(ctx, cfg.Store, plan.Source.DeletedPrefix()+folder, t.Name)
	})
}
