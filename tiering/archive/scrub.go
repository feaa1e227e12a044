package archive

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"tidewater/internal/objstore"
	"tidewater/tiering/manifest"
)

// ScrubReport is what a scrub of one partition found.
type ScrubReport struct {
	Objects int
	// Orphans are objects that no manifest names and that are older than the
	// grace period: left by crashes between data and manifest.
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
	// The list comes before the manifest: what is listed and old is either in
	// the manifest read after it or never will be.
	listed, err := listAll(ctx, store, dir.Prefix())
	if err != nil {
		return rep, err
	}
	rep.Objects = len(listed)
	wanted, err := wantedKeys(ctx, store, dir)
	if err != nil || wanted == nil {
		return rep, err
	}
	there := map[string]bool{}
	for _, o := range listed {
		there[o.Key] = true
		if isOrphan(o, wanted, now, grace) {
			rep.Orphans = append(rep.Orphans, o)
		}
	}
	rep.Missing, err = missing(ctx, store, dir, there)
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

// isOrphan reports whether an object in a partition's folder is an orphan. Manifests never are.
func isOrphan(o objstore.Info, wanted map[string]bool, now time.Time, grace time.Duration) bool {
	return !strings.Contains(o.Key, "/manifest/") && !wanted[o.Key] && now.Sub(o.LastModified) >= grace
}

func listAll(ctx context.Context, store objstore.Store, prefix string) ([]objstore.Info, error) {
	var out []objstore.Info
	for after := ""; ; {
		page, err := store.List(ctx, prefix, after, 0)
		if err != nil {
			return nil, fmt.Errorf("list %s: %w", prefix, err)
		}
		out = append(out, page.Objects...)
		if !page.More || len(page.Objects) == 0 {
			return out, nil
		}
		after = page.Objects[len(page.Objects)-1].Key
	}
}

// wantedManifestsMax bounds the manifests that wantedKeys reads. A writer keeps at most 64, and
// older ones exist only because the bucket refuses deletes.
const wantedManifestsMax = 256

// wantedKeys are those that any manifest in the bucket names: a read replica may use an
// older one. It gives nil when there is no manifest, since nobody knows then what is an
// orphan.
func wantedKeys(ctx context.Context, store objstore.Store, dir manifest.Dir) (map[string]bool, error) {
	numbers, err := manifest.Numbers(ctx, store, dir.ManifestPrefix(), 0)
	if err != nil || len(numbers) == 0 {
		return nil, err
	}
	wanted := map[string]bool{}
	for _, n := range numbers[max(len(numbers)-wantedManifestsMax, 0):] {
		keys, err := manifestKeys(ctx, store, dir, n, n < numbers[len(numbers)-1])
		if err != nil {
			return nil, err
		}
		for _, k := range keys {
			wanted[k] = true
		}
	}
	return wanted, nil
}

// manifestKeys are those that one manifest names, its pages' included. An older manifest
// and its pages may be deleted meanwhile: they name nothing then.
func manifestKeys(ctx context.Context, store objstore.Store, dir manifest.Dir, n uint64, older bool) ([]string, error) {
	deleted := func(err error) bool { return older && errors.Is(err, objstore.ErrNotFound) }
	body, err := store.Get(ctx, dir.Manifest(n), 0, -1)
	if deleted(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	m, err := manifest.Decode(body)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", dir.Manifest(n), err)
	}
	keys := named(m.Entries, m.Retired)
	for _, p := range m.Pages {
		entries, err := manifest.ReadPage(ctx, store, p)
		if err != nil && !deleted(err) {
			return nil, err
		}
		keys = append(append(keys, p.Key), named(entries, nil)...)
	}
	return keys, nil
}

// missing lists the newest manifest's keys that the bucket lacks.
func missing(ctx context.Context, store objstore.Store, dir manifest.Dir, there map[string]bool) ([]string, error) {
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
		if there[k] {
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
