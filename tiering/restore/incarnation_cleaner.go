package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// IncarnationCleaner deletes the tail objects and restore points of the incarnations before a
// running one. Their brokers would have done that. Tail objects have the records of all topics, so
// without this a deleted topic would stay in the bucket for ever.
//
//	what                            when                                          unless
//	tail objects                    a grace period after this incarnation began   they are damaged
//	restore points, their metadata  a restore window after it was replaced        a restore left out a part
//
// A whole restore has copied all records of the tail objects. After any other one,
// IncarnationCleaner first stores them as segments of the old incarnation, so that a left-out topic
// or a later time can still be restored. Records behind a gap fit into no segment, so their tail
// objects stay for the restore window.
//
// Only the controller's leader runs it. It has one caller at a time.
type IncarnationCleaner struct {
	Store  objstore.Store
	Layout manifest.Layout // of the running incarnation
	// Topics is Config.Topics.
	Topics func(blob []byte) ([]Topic, error)
	// AtOnce is Config.AtOnce, and ScratchDir the directory of a Workspace.
	AtOnce     parallel.Func
	ScratchDir string

	// lineage is nil until it was read. It does not change while this incarnation runs.
	lineage *lineage
	// tailsGone and pointsGone are the incarnations that need no further look.
	tailsGone, pointsGone map[uint32]bool
	// kept is when the tail objects of an incarnation had to stay, because of damage or a gap.
	kept map[uint32]time.Time
}

const (
	// keptEvery is how often tail objects that had to stay are read again.
	keptEvery = time.Hour
	// deletePagesMax bounds the deletes below one prefix in one run.
	deletePagesMax = 10
)

// RunOnce deletes what is due. grace and window are the cluster's grace period and restore window.
func (e *IncarnationCleaner) RunOnce(ctx context.Context, grace, window time.Duration) (err error) {
	earlier := int(e.Layout.Incarnation) - 1
	if len(e.tailsGone) == earlier && len(e.pointsGone) == earlier {
		return nil
	}
	if e.lineage == nil {
		if e.lineage, err = readLineage(ctx, e.Store, e.Layout); err != nil {
			return err
		}
		e.tailsGone, e.pointsGone, e.kept = map[uint32]bool{}, map[uint32]bool{}, map[uint32]time.Time{}
	}
	now, err := e.Store.Now(ctx)
	if err != nil {
		return err
	}
	var faults []error
	age := now.Sub(e.lineage.began[e.Layout.Incarnation])
	for n := uint32(1); n < e.Layout.Incarnation; n++ {
		if !e.tailsGone[n] && age >= grace && now.Sub(e.kept[n]) >= keptEvery {
			done, err := e.deleteTails(ctx, e.Layout.At(n), age >= window)
			if errors.Is(err, errGap) || IsDamage(err) {
				e.kept[n] = now
			}
			if err == errGap { // and nothing else: the restore has reported it
				err = nil
			}
			faults = append(faults, note(e.tailsGone, n, done, err))
		}
		if !e.pointsGone[n] {
			done, err := e.deletePoints(ctx, e.Layout.At(n), now.Add(-window))
			faults = append(faults, note(e.pointsGone, n, done, err))
		}
	}
	return errors.Join(faults...)
}

// note records the result of a step for an incarnation. An immutable bucket keeps the objects.
func note(gone map[uint32]bool, n uint32, done bool, err error) error {
	if done || errors.Is(err, objstore.ErrDeleteRefused) {
		gone[n] = true
		return nil
	}
	if err != nil {
		return fmt.Errorf("clean up incarnation %d: %w", n, err)
	}
	return nil
}

// deleteTails deletes the tail objects of an incarnation, and reports whether none is left.
// expired says that the restore window no longer covers them.
func (e *IncarnationCleaner) deleteTails(ctx context.Context, old manifest.Layout, expired bool) (done bool, _ error) {
	page, err := e.Store.List(ctx, old.TailsPrefix(), "", 1)
	if err != nil || len(page.Objects) == 0 {
		return err == nil, err
	}
	if children := e.lineage.children(old.Incarnation); len(children) == 0 || slices.ContainsFunc(children, e.lineage.partial) {
		if err := e.saveTails(ctx, old, expired); err != nil {
			return false, err
		}
	}
	return e.deleteBelow(ctx, old.TailsPrefix())
}

// errGap reports that tail objects have records behind a missing object.
var errGap = errors.New("records lie behind a missing tail object")

// saveTails stores the records in an incarnation's tail objects as segments, except those of topics
// that were deleted since. With expired, it gives up the records behind a gap or a damaged batch.
func (e *IncarnationCleaner) saveTails(ctx context.Context, old manifest.Layout, expired bool) error {
	m, err := manifest.NewestMetadata(ctx, e.Store, old)
	if errors.Is(err, objstore.ErrNotFound) {
		return nil // its brokers were fenced before they saved any topic
	}
	if err != nil {
		return err
	}
	topics, err := e.Topics(m.Blob)
	if err != nil {
		return err
	}
	cfg := Config{Store: e.Store, AtOnce: e.AtOnce, Work: NewWorkspace(e.ScratchDir), EndAtDamage: expired}
	defer cfg.Work.Close()
	tails := newTails(cfg, old, nil)
	tails.onlySaves = true
	if err := tails.read(ctx); err != nil {
		return err
	}
	if err := manifest.CheckRoot(ctx, e.Store, e.Layout); err != nil {
		return err
	}
	ids := tails.left()
	// Damage and gaps are why the tail objects have to stay.
	damage, gaps := make([]error, len(ids)), make([]error, len(ids))
	err = cfg.Each(ctx, len(ids), func(ctx context.Context, i int) error {
		id := ids[i]
		t := Topic{Name: tails.topic(id), ID: id.Topic}
		// The objects of a topic are deleted a grace period after its mark. So this check comes right
		// before the write, which then does not leave segments behind.
		gone, err := e.gone(ctx, old, t, slices.ContainsFunc(topics, func(had Topic) bool { return had.ID == t.ID }))
		var p Partition
		if err == nil && !gone {
			p, err = tails.save(ctx, id)
		}
		switch {
		case err != nil:
			damage[i] = fmt.Errorf("save the newest records of %s-%d: %w", t.Name, id.Partition, err)
			if !IsDamage(err) { // the store fails, and would for the other partitions
				return damage[i]
			}
		case p.Behind > 0 && !expired:
			gaps[i] = errGap
		}
		return nil
	})
	return cmp.Or(err, cmp.Or(damage...), cmp.Or(gaps...))
}

// gone reports whether a topic of the incarnation old was unmounted, or was deleted by the last
// incarnation that had it. listed says that old had it in the end. A restore to a past time may
// have brought it back otherwise, or have left it out.
func (e *IncarnationCleaner) gone(ctx context.Context, old manifest.Layout, t Topic, listed bool) (bool, error) {
	// An unmount has put all records into segments, which belong to the offer.
	if _, err := e.Store.Head(ctx, old.Offer(t.Name, t.ID)); !errors.Is(err, objstore.ErrNotFound) {
		return err == nil, err
	}
	folder := manifest.TopicFolder(t.Name, t.ID)
	// The newest incarnation that knows the topic decides.
	for n := e.Layout.Incarnation; n > old.Incarnation; n-- {
		f := e.lineage.forks[n]
		if f == nil {
			continue // its restore was not completed
		}
		if !f.has(t.ID) {
			// A topic that the restore has left out can still be restored. Otherwise this incarnation never
			// had the topic.
			if _, err := e.Store.Head(ctx, old.At(n).LeftOut(folder)); !errors.Is(err, objstore.ErrNotFound) {
				return false, err
			}
			continue
		}
		// A restore gives each of its topics a folder, and only the deletion of the topic removes that.
		if has, err := manifest.HasTopic(ctx, e.Store, old.At(n), folder); err != nil || !has {
			return true, err
		}
		// The folder stays for a grace period after the deletion has set its mark.
		_, err := e.Store.Head(ctx, old.At(n).DeletedPrefix()+folder)
		if errors.Is(err, objstore.ErrNotFound) {
			return false, nil
		}
		return true, err
	}
	// No later incarnation knows the topic, so old itself decides.
	return !listed, nil
}

// deletePoints deletes the history of an incarnation that was replaced before a time. It reports
// whether nothing is left to do.
func (e *IncarnationCleaner) deletePoints(ctx context.Context, old manifest.Layout, before time.Time) (done bool, _ error) {
	children := e.lineage.children(old.Incarnation)
	if len(children) == 0 {
		return true, nil
	}
	// What a later restore has left out may be reachable by these points only: the incarnations in
	// between need not have any.
	for n := range e.lineage.forks { // any one decides, so order does not matter
		if n > old.Incarnation && e.lineage.partial(n) {
			return true, nil
		}
	}
	if e.lineage.began[slices.Max(children)].After(before) {
		return false, nil
	}
	// Points name the metadata, so they go first.
	if done, err := e.deleteBelow(ctx, old.PointPrefix()); !done {
		return false, err
	}
	return e.deleteBelow(ctx, old.PastMetadataPrefix())
}

// deleteBelow deletes objects under a prefix, and reports whether that were all.
func (e *IncarnationCleaner) deleteBelow(ctx context.Context, prefix string) (done bool, _ error) {
	for range deletePagesMax {
		page, err := e.Store.List(ctx, prefix, "", 0)
		if err != nil || len(page.Objects) == 0 {
			return err == nil, err
		}
		keys := make([]string, len(page.Objects))
		for i, o := range page.Objects {
			keys[i] = o.Key
		}
		// A newer restore may need these objects.
		if err := manifest.CheckRoot(ctx, e.Store, e.Layout); err != nil {
			return false, err
		}
		if err := e.Store.Delete(ctx, keys...); err != nil {
			return false, err
		}
	}
	return false, nil
}
