package archive

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// ScrubReport is what a scrub of one partition found.
type ScrubReport struct {
	Objects int
	// Orphans are objects that no manifest names and that are older than the
	// grace period: left by crashes between data and manifest. Of very many, a scrub finds the
	// first windowKeys.
	Orphans []objstore.Info
	// Missing are keys that the newest manifest names and the bucket lacks:
	// loss of data, for a person to look at.
	Missing []string
	Deleted int
}

// Scrub compares a partition's objects with its newest manifest. With collect
// it deletes the orphans; only the partition's leader may ask that, while its
// manifests are settled, and grace must be longer than any upload takes until its
// manifest is sent.
func Scrub(ctx context.Context, store objstore.Store, dir manifest.Dir, grace time.Duration, collect bool) (ScrubReport, error) {
	var rep ScrubReport
	now, err := store.Now(ctx)
	if err != nil {
		return rep, err
	}
	err = eachWindow(ctx, store, []string{dir.Prefix()}, func(w *window) error {
		rep.Objects += len(w.objects)
		// The list comes before the manifest: what is listed and old is either in
		// the manifest read after it or never will be.
		orphans, err := orphansAmong(ctx, store, dir, w.objects, now, grace)
		if err != nil {
			return err
		}
		rep.Orphans = append(rep.Orphans, orphans[:min(len(orphans), windowKeys-len(rep.Orphans))]...)
		lost, err := missing(ctx, store, dir, w)
		rep.Missing = append(rep.Missing, lost...)
		return err
	})
	if errors.Is(err, errNoManifest) {
		return ScrubReport{Objects: rep.Objects}, nil
	}
	// If objects are missing, the newest manifests may be lost. What looks like an orphan may then be a
	// merged segment, and the only copy of its records.
	if err != nil || !collect || len(rep.Missing) > 0 {
		return rep, err
	}
	if err := manifest.CheckRoot(ctx, store, dir.Layout); err != nil {
		return rep, err
	}
	for _, o := range rep.Orphans {
		if err := store.Delete(ctx, o.Key); errors.Is(err, objstore.ErrDeleteRefused) {
			break
		} else if err != nil {
			return rep, fmt.Errorf("delete orphan: %w", err)
		}
		rep.Deleted++
	}
	return rep, nil
}

// OrphanGrace is how old an object without a manifest must be to count as an orphan: far longer
// than an upload takes until its manifest is written.
const OrphanGrace = 24 * time.Hour

// windowKeys limits the listed objects in memory, which take about 400 bytes each. The manifests
// and their pages are read once for each window. Tests lower it.
var windowKeys = 50_000

// window is a part of a list: the objects with keys in (after, last].
type window struct {
	objects     []objstore.Info
	after, last string // last is empty in the last window
}

// eachWindow lists folders, and calls fn for about windowKeys objects at a time, at least once.
func eachWindow(ctx context.Context, store objstore.Store, prefixes []string, fn func(*window) error) error {
	var w window
	for _, prefix := range prefixes {
		for after, more := "", true; more; {
			page, err := store.List(ctx, prefix, after, min(windowKeys, listKeys))
			if err != nil {
				return fmt.Errorf("list %s: %w", prefix, err)
			}
			w.objects = append(w.objects, page.Objects...)
			if more = page.More && len(page.Objects) > 0; more {
				after = page.Objects[len(page.Objects)-1].Key
			}
			if len(w.objects) < windowKeys {
				continue
			}
			w.last = w.objects[len(w.objects)-1].Key
			if err := fn(&w); err != nil {
				return err
			}
			w = window{after: w.last}
		}
	}
	return fn(&w)
}

// listKeys is the size of a page of a list.
const listKeys = 1000

// wantedManifestsMax bounds the manifests that orphansAmong reads. A writer keeps at most 64, and
// older ones exist only because the bucket refuses deletes.
const wantedManifestsMax = 256

// errNoManifest reports that nothing says which objects of a partition are orphans.
var errNoManifest = errors.New("the partition has no manifest")

// orphansAmong returns the listed objects that are old, and that no manifest in the bucket names: a
// read replica may use an older one. Manifests are never orphans.
func orphansAmong(ctx context.Context, store objstore.Store, dir manifest.Dir, listed []objstore.Info,
	now time.Time, grace time.Duration,
) (orphans []objstore.Info, _ error) {
	numbers, err := manifest.Numbers(ctx, store, dir.ManifestPrefix(), 0)
	if err != nil || len(numbers) == 0 {
		return nil, cmp.Or(err, errNoManifest)
	}
	unnamed, pagesRead := map[string]bool{}, map[string]bool{}
	for _, o := range listed {
		if !strings.Contains(o.Key, "/manifest/") && now.Sub(o.LastModified) >= grace {
			unnamed[o.Key] = true
		}
	}
	for _, n := range slices.Backward(numbers[max(len(numbers)-wantedManifestsMax, 0):]) {
		if err := dropNamed(ctx, store, dir.Manifest(n), n < numbers[len(numbers)-1], unnamed, pagesRead); err != nil {
			return nil, err
		}
		// The newest manifest usually names all objects. Older ones could not change the result then.
		if len(unnamed) == 0 {
			break
		}
	}
	for _, o := range listed {
		if unnamed[o.Key] {
			orphans = append(orphans, o)
		}
	}
	return orphans, nil
}

// dropNamed removes the keys that one manifest and its pages name from keys. It skips the pages
// that were read for another manifest, since a page never changes. An older manifest and its pages
// may be deleted meanwhile: they name nothing then.
func dropNamed(ctx context.Context, store objstore.Store, key string, older bool, keys, pagesRead map[string]bool) error {
	deleted := func(err error) bool { return older && errors.Is(err, objstore.ErrNotFound) }
	drop := func(names []string) {
		for _, k := range names {
			delete(keys, k)
		}
	}
	body, err := store.Get(ctx, key, 0, -1)
	if deleted(err) {
		return nil
	}
	if err != nil {
		return err
	}
	m, err := manifest.Decode(body)
	if err != nil {
		return fmt.Errorf("read %s: %w", key, err)
	}
	drop(named(m.Entries, m.Retired))
	for _, p := range m.Pages {
		if pagesRead[p.Key] {
			continue
		}
		entries, err := manifest.ReadPage(ctx, store, p)
		if err != nil && !deleted(err) {
			return err
		}
		pagesRead[p.Key] = err == nil
		drop(append(named(entries, nil), p.Key))
	}
	return nil
}

// missing lists the newest manifest's keys in the range of a window that the bucket lacks.
func missing(ctx context.Context, store objstore.Store, dir manifest.Dir, w *window) ([]string, error) {
	r := manifest.NewReader(store, dir)
	err := r.Load(ctx)
	if errors.Is(err, objstore.ErrNotFound) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	m := r.Current()
	keys := named(m.Entries, nil)
	for _, p := range m.Pages {
		keys = append(keys, p.Key)
	}
	var lost []string
	for _, k := range keys {
		_, there := slices.BinarySearchFunc(w.objects, k, func(o objstore.Info, k string) int { return strings.Compare(o.Key, k) })
		if there || k <= w.after || w.last != "" && k > w.last {
			continue
		}
		if _, err := store.Head(ctx, k); errors.Is(err, objstore.ErrNotFound) {
			lost = append(lost, k)
		} else if err != nil {
			return nil, err
		}
	}
	return lost, nil
}
