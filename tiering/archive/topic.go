package archive

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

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
// the deletions that earlier incarnations have ordered, unless a later one has the topic again:
//
//	incarnation 1   orders ── deleted    payments ── deleted
//	incarnation 2   -                    payments               a restore to a past time, or left out
//	                the objects go       the objects stay
//
// Only the controller's leader runs it. It has one caller at a time.
type Reaper struct {
	Store  objstore.Store
	Layout manifest.Layout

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
	kept, err := r.keptSince(ctx, marked, folder)
	if err != nil {
		return false, err
	}
	begun := marked.DeletingPrefix() + folder
	if !kept {
		// A restore takes its incarnation and then looks for this mark. Here the order is the opposite. So
		// either this cluster stops now, or the restore does not rely on the topic's objects.
		if err := manifest.Mark(ctx, r.Store, begun, folder); err != nil {
			return false, err
		}
		if err := manifest.CheckRoot(ctx, r.Store, r.Layout); err != nil {
			return false, err
		}
		// An earlier incarnation never decides about the folder in this one: a topic whose tiering was
		// switched off may begin to upload again at any moment.
		for n := uint32(1); n <= max(marked.Incarnation, r.Layout.Incarnation-1); n++ {
			if err := reapTopic(ctx, r.Store, r.Layout.At(n).Prefix()+folder+"/"); err != nil {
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

// keptSince reports whether an incarnation after marked has restored a topic, or has left it out.
// That incarnation decides about the topic's objects.
func (r *Reaper) keptSince(ctx context.Context, marked manifest.Layout, folder string) (bool, error) {
	for n := marked.Incarnation + 1; n <= r.Layout.Incarnation; n++ {
		kept, err := manifest.HasTopic(ctx, r.Store, marked.At(n), folder)
		if kept {
			kept, err = manifest.Complete(ctx, r.Store, marked.At(n))
		}
		if kept || err != nil {
			return kept, err
		}
	}
	return false, nil
}

// reapTopic deletes what the topic's manifests name in older incarnations,
// then everything under its own prefix, manifests and their pages last so that a
// crash in between can go on from them.
func reapTopic(ctx context.Context, store objstore.Store, prefix string) error {
	var manifests []string
	for after := ""; ; {
		page, err := store.List(ctx, prefix, after, 0)
		if err != nil {
			return err
		}
		var data []string
		for _, o := range page.Objects {
			after = o.Key
			if strings.Contains(o.Key[len(prefix):], "/manifest/") || strings.HasSuffix(o.Key, ".page") {
				manifests = append(manifests, o.Key)
			} else {
				data = append(data, o.Key)
			}
		}
		if after == "" {
			return nil // most incarnations never had the topic
		}
		if err := store.Delete(ctx, data...); err != nil {
			return err
		}
		if !page.More {
			break
		}
	}
	for _, key := range manifests {
		if err := reapNamed(ctx, store, key); err != nil {
			return err
		}
	}
	return store.Delete(ctx, manifests...)
}

// reapNamed deletes every key that one manifest names.
func reapNamed(ctx context.Context, store objstore.Store, key string) error {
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
		entries, err := manifest.ReadPage(ctx, store, p)
		if err != nil && !errors.Is(err, objstore.ErrNotFound) && !errors.Is(err, manifest.ErrCorrupt) {
			return err
		}
		keys = append(append(keys, named(entries, nil)...), p.Key)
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
