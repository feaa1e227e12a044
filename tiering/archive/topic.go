package archive

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strings"
	"time"

	"tidewater/internal/limit/parallel"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
	"tidewater/tiering/manifest"
)

// MarkDeleted notes in the bucket that a topic was deleted. A Reaper deletes its objects a grace
// period later; until then an operator can restore the topic. Marking twice keeps the first time.
func MarkDeleted(ctx context.Context, store objstore.Store, l manifest.Layout, topic string, id record.TopicID) error {
	return manifest.Mark(ctx, store, l.DeletedPrefix()+manifest.TopicFolder(topic, id), topic)
}

// Reaper deletes the objects of deleted topics, in all incarnations up to its own. It also finishes
// the deletions that earlier incarnations have ordered, unless a later one has taken over the
// objects:
//
//	incarnation 1   orders ── deleted    payments ── deleted              clicks ── tiering off
//	incarnation 2   -                    payments: restored or left out   clicks ── tiering on
//	                the objects go       the objects stay                 those of incarnation 1 go
//
// Only the controller's leader runs it. It has one caller at a time.
type Reaper struct {
	Store  objstore.Store
	Layout manifest.Layout
	// AtOnce makes the requests for the objects of one topic. Nil: one after the other.
	AtOnce parallel.Func

	// clean are the earlier incarnations without marks. They get no new ones.
	clean map[uint32]bool
}

// Run deletes the topics that were marked more than grace ago by the store's clock, and returns
// their folders. A topic that fails does not stop the others.
func (r *Reaper) Run(ctx context.Context, grace time.Duration) (gone []string, _ error) {
	if r.clean == nil {
		r.clean = map[uint32]bool{}
	}
	var faults []error
	for n := uint32(1); n <= r.Layout.Incarnation; n++ {
		folders, err := r.ripe(ctx, r.Layout.At(n), grace)
		if err != nil {
			return gone, err
		}
		for _, folder := range folders {
			reaped, err := r.reap(ctx, r.Layout.At(n), folder)
			// These errors would be those of all other topics, too.
			if ctx.Err() != nil || errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, objstore.ErrDeleteRefused) || errors.Is(err, manifest.ErrFenced) {
				return gone, err
			}
			if err != nil {
				faults = append(faults, fmt.Errorf("delete objects of topic %s: %w", folder, err))
			} else if reaped {
				gone = append(gone, folder)
			}
		}
	}
	return gone, errors.Join(faults...)
}

// ripe returns the folders of the topics whose marks in an incarnation are older than grace.
func (r *Reaper) ripe(ctx context.Context, l manifest.Layout, grace time.Duration) (folders []string, _ error) {
	if r.clean[l.Incarnation] {
		return nil, nil
	}
	page, err := r.Store.List(ctx, l.DeletedPrefix(), "", 0)
	if err != nil {
		return nil, fmt.Errorf("list deleted topics: %w", err)
	}
	if len(page.Objects) == 0 {
		r.clean[l.Incarnation] = l.Incarnation < r.Layout.Incarnation
		return nil, nil
	}
	now, err := r.Store.Now(ctx)
	if err != nil {
		return nil, err
	}
	for _, o := range page.Objects {
		if now.Sub(o.LastModified) >= grace {
			folders = append(folders, strings.TrimPrefix(o.Key, l.DeletedPrefix()))
		}
	}
	return folders, nil
}

// reap acts on a mark in the incarnation marked, and reports whether it has deleted the topic.
func (r *Reaper) reap(ctx context.Context, marked manifest.Layout, folder string) (reaped bool, _ error) {
	if err := manifest.CheckRoot(ctx, r.Store, r.Layout); err != nil {
		return false, err
	}
	last, err := r.lastUnneeded(ctx, marked, folder)
	if err != nil {
		return false, err
	}
	kept, begun := last == 0, marked.DeletingPrefix()+folder
	if !kept {
		// A restore takes its incarnation and then looks for this mark. Here the order is the opposite. So
		// either this cluster stops now, or the restore does not rely on the topic's objects.
		if err := manifest.Mark(ctx, r.Store, begun, folder); err != nil {
			return false, err
		}
		if err := manifest.CheckRoot(ctx, r.Store, r.Layout); err != nil {
			return false, err
		}
		for n := uint32(1); n <= last; n++ {
			if err := r.reapTopic(ctx, r.Layout.At(n).Prefix()+folder+"/"); err != nil {
				return false, err
			}
		}
	}
	// The mark of the deletion goes last, so that the next run continues after a crash.
	if err := r.Store.Delete(ctx, begun); err != nil {
		return false, err
	}
	return !kept, r.Store.Delete(ctx, marked.DeletedPrefix()+folder)
}

// lastUnneeded returns the last incarnation whose folder of a topic goes because of a mark in the
// incarnation marked. It returns 0 if a later incarnation has restored these objects, or has left
// them out: that incarnation decides about them.
func (r *Reaper) lastUnneeded(ctx context.Context, marked manifest.Layout, folder string) (last uint32, _ error) {
	// An earlier incarnation never decides about the folder in this one: a topic whose tiering was
	// switched off may begin to upload again at any moment.
	last = max(marked.Incarnation, r.Layout.Incarnation-1)
	for n := marked.Incarnation + 1; n <= r.Layout.Incarnation; n++ {
		has, err := manifest.HasTopic(ctx, r.Store, marked.At(n), folder)
		if has {
			has, err = manifest.Complete(ctx, r.Store, marked.At(n))
		}
		if err != nil {
			return 0, err
		}
		if !has {
			continue
		}
		began, err := r.beganEmpty(ctx, marked.At(n), marked.Incarnation, folder)
		if began == 0 || err != nil {
			return 0, err
		}
		// From there on even the folders of failed restores stay: their manifests name the new objects.
		last = min(last, began-1)
	}
	return last, nil
}

// beganEmpty returns the incarnation in which a topic began without objects: l or one of its
// ancestors, and later than after. It returns 0 if there is none.
func (r *Reaper) beganEmpty(ctx context.Context, l manifest.Layout, after uint32, folder string) (uint32, error) {
	for l.Incarnation > after {
		if _, err := r.Store.Head(ctx, l.BeginsEmpty(folder)); err == nil {
			return l.Incarnation, nil
		} else if !errors.Is(err, objstore.ErrNotFound) {
			return 0, err
		}
		root, err := manifest.ReadRoot(ctx, r.Store, l)
		if err != nil {
			return 0, err
		}
		l = l.At(min(root.Parent, l.Incarnation-1)) // a wrong root must not make this loop endless
	}
	return 0, nil
}

// reapTopic deletes the objects under a topic's prefix, and those that its manifests name
// elsewhere. Manifests and their pages go last, so that a run after a crash can go on from them.
func (r *Reaper) reapTopic(ctx context.Context, prefix string) error {
	var folders [][]string // keys of manifests and pages, by folder
	for after, more := "", true; more; {
		page, err := r.Store.List(ctx, prefix, after, 0)
		if err != nil {
			return err
		}
		var data []string
		for _, o := range page.Objects {
			after = o.Key
			switch last := len(folders) - 1; {
			case !strings.Contains(o.Key[len(prefix):], "/manifest/") && !strings.HasSuffix(o.Key, ".page"):
				data = append(data, o.Key)
			case last >= 0 && path.Dir(folders[last][0]) == path.Dir(o.Key):
				folders[last] = append(folders[last], o.Key)
			default:
				folders = append(folders, []string{o.Key})
			}
		}
		if after == "" {
			return nil // most incarnations never had the topic
		}
		if err := deleteUnordered(ctx, r.Store, r.AtOnce, data); err != nil {
			return err
		}
		more = page.More
	}
	err := r.AtOnce.Run(ctx, len(folders), func(ctx context.Context, i int) error {
		handled := map[string]bool{}
		for _, key := range folders[i] {
			if err := reapNamed(ctx, r.Store, prefix, key, handled); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return err
	}
	// The manifests of a partition go in ascending order, on which the fence of their writer relies.
	return r.AtOnce.Run(ctx, len(folders), func(ctx context.Context, i int) error { return r.Store.Delete(ctx, folders[i]...) })
}

// reapNamed deletes the keys outside of prefix that one manifest names. The manifests of a
// partition name nearly the same keys, so it skips those in handled, and adds its own.
func reapNamed(ctx context.Context, store objstore.Store, prefix, key string, handled map[string]bool) error {
	body, err := store.Get(ctx, key, 0, -1)
	if errors.Is(err, objstore.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}
	m, err := manifest.Decode(body)
	if err != nil {
		return nil // a boundary, or rot: what it named is found by Scrub
	}
	keys := named(m.Entries, m.Retired)
	for _, p := range m.Pages {
		if handled[p.Key] {
			continue
		}
		entries, err := manifest.ReadPage(ctx, store, p)
		if err != nil && !errors.Is(err, objstore.ErrNotFound) && !errors.Is(err, manifest.ErrCorrupt) {
			return err
		}
		keys = append(append(keys, named(entries, nil)...), p.Key)
	}
	keys = slices.DeleteFunc(keys, func(k string) bool {
		skip := handled[k] || strings.HasPrefix(k, prefix)
		handled[k] = true
		return skip
	})
	if len(keys) == 0 {
		return nil
	}
	return store.Delete(ctx, keys...)
}

func named(entries []manifest.Entry, retired []manifest.Retired) []string {
	var keys []string
	for _, e := range entries {
		for _, k := range []string{e.Key, e.Index, e.Aborted} {
			if k != "" && (k != e.Key || e.Kind == manifest.KindSegment) {
				keys = append(keys, k)
			}
		}
	}
	for _, r := range retired {
		keys = append(keys, r.Key)
	}
	return keys
}
