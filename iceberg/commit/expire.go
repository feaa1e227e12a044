package commit

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"path"
	"slices"
	"strings"
	"time"
	"unique"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/internal/objstore"
)

// Removal of old snapshots. Like the removal of orphans (clean.go) it follows one rule: find the
// candidates first, then load what is used, then delete the difference. A file that is written in
// between is never a candidate.

// expireBatch is how many snapshots must be due before they are removed, since that takes a commit.
const expireBatch = 10

// snapshotsMax bounds what a table's properties may ask for. So many snapshots are a megabyte of
// metadata, which every commit rewrites.
const snapshotsMax = 1000

// retention says which snapshots of main are kept: least of them whatever their age, most at most,
// and those in between for age.
type retention struct {
	least, most int
	age         time.Duration
}

// retention returns the table's retention. The table's properties override the Config.
func (t *table) retention() retention {
	said := t.meta.Properties()
	r := retention{least: said.GetInt(icetable.MinSnapshotsToKeepKey, t.cfg.SnapshotsMin), most: t.cfg.SnapshotsMax, age: t.cfg.SnapshotAge}
	// An age in the table's properties replaces both limits of the Config. Only snapshotsMax remains.
	if ms := said.GetInt64(icetable.MaxSnapshotAgeMsKey, 0); ms > 0 {
		r.most, r.age = snapshotsMax, time.Duration(min(ms, math.MaxInt64/int64(time.Millisecond)))*time.Millisecond
	}
	r.least = min(max(r.least, 1), snapshotsMax)
	r.most = max(r.most, r.least)
	return r
}

// due returns the snapshots to remove from the table:
//
//	main    newest ├── least ──┼── until they are too old ──┤ most ── always removed ──► oldest
//
// Snapshots that another branch or a tag needs stay. Otherwise only the oldest go: behind a gap in
// the history, engines do not find a table's state by time.
func (t *table) due(now time.Time, r retention) []int64 {
	keep := map[int64]bool{}
	// A ref can point to any snapshot, and engines read the table as it was there.
	for name, ref := range t.meta.Refs() {
		if name != icetable.MainBranch {
			for _, s := range t.ancestry(ref.SnapshotID) {
				keep[s.SnapshotID] = true
			}
		}
	}
	var due []int64
	ours := false
	main := map[int64]bool{}
	// The newest snapshot of ours stays: with it checkAncestry checks the table's offsets.
	for i, s := range t.ancestry(head(t.meta)) {
		main[s.SnapshotID] = true
		_, isOurs := property(&s, SummarySeq)
		newest := isOurs && !ours
		ours = ours || isOurs
		// i counts from the newest snapshot.
		old := now.Sub(time.UnixMilli(s.TimestampMs)) > r.age
		if !newest && !keep[s.SnapshotID] && (i >= r.most || i >= r.least && old) {
			due = append(due, s.SnapshotID)
		}
	}
	for _, s := range t.meta.Snapshots() {
		// Neither main nor a ref leads to the snapshot: another writer rolled it back.
		if !main[s.SnapshotID] && !keep[s.SnapshotID] && now.Sub(time.UnixMilli(s.TimestampMs)) > r.age {
			due = append(due, s.SnapshotID)
		}
	}
	slices.Sort(due)
	return due
}

// head returns the id of main's newest snapshot, 0 if there is none.
func head(meta icetable.Metadata) int64 {
	if s := meta.CurrentSnapshot(); s != nil {
		return s.SnapshotID
	}
	return 0
}

// ancestry returns snapshot id and its parents, as far as the table still has them.
func (t *table) ancestry(id int64) []icetable.Snapshot {
	return icetable.AncestorsOf(id, t.meta.SnapshotByID)
}

// expire removes the old snapshots of both tables, if there are enough to be worth a commit.
func (c *Committer) expire(ctx context.Context) error {
	var errs []error
	for _, t := range c.tables() {
		ids := t.due(c.cfg.Now(), t.retention())
		if len(ids) < expireBatch {
			continue
		}
		err := c.remove(ctx, t, ids)
		if undecided(err) {
			err = t.load(ctx) // the next round tries again
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// remove removes snapshots of a table in a commit of its own, and then the manifest lists and
// manifests that no snapshot refers to any more. Their data files become orphans (clean.go).
func (c *Committer) remove(ctx context.Context, t *table, ids []int64) error {
	// After the commit the table no longer says which files these snapshots had, so list them before.
	gone, err := t.metadataFiles(ctx, ids)
	if err != nil {
		return err
	}
	if err := t.send(ctx, t.requirements(), []icetable.Update{icetable.NewRemoveSnapshotsUpdate(ids, false)}); err != nil {
		return err
	}
	c.expired += int64(len(ids))
	// Other snapshots share most of these manifests, also some that were committed in the meantime. So
	// only the metadata after the commit shows what can be deleted. A crash before the deletion leaves
	// orphans.
	used, err := t.metadataFiles(ctx, nil)
	if err != nil {
		return err
	}
	// The cache keeps only the lists of snapshots that still exist.
	maps.DeleteFunc(t.lists, func(list string, _ []unique.Handle[string]) bool { return !used[list] })
	folder, err := t.fs.Key(strings.TrimSuffix(t.meta.Location(), "/") + "/")
	if err != nil {
		return err
	}
	var keys []string
	for location := range gone {
		// Another writer can commit a snapshot that names any file, also one of another table. Only files
		// in the table's own folder are deleted.
		if key, err := t.fs.Key(location); err == nil && !used[location] && strings.HasPrefix(key, folder) && path.Clean(key) == key {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	if err := objstore.DeleteIfAllowed(ctx, t.fs.Store, keys...); err != nil {
		return fmt.Errorf("delete metadata of expired snapshots of %s: %w", t.ident, err)
	}
	return nil
}

// metadataFiles returns the manifest lists and manifests of the snapshots ids; nil means all
// snapshots.
func (t *table) metadataFiles(ctx context.Context, ids []int64) (map[string]bool, error) {
	out := map[string]bool{}
	for _, s := range t.meta.Snapshots() {
		if ids != nil && !slices.Contains(ids, s.SnapshotID) || s.ManifestList == "" {
			continue
		}
		out[s.ManifestList] = true
		manifests, err := t.manifestsOf(ctx, &s)
		if err != nil {
			return nil, err
		}
		for _, m := range manifests {
			out[m.Value()] = true
		}
	}
	return out, nil
}

// manifestsOf returns the manifests of a snapshot. A manifest list never changes, so it is read
// once and kept as long as its snapshot exists.
func (t *table) manifestsOf(ctx context.Context, s *icetable.Snapshot) ([]unique.Handle[string], error) {
	if known, ok := t.lists[s.ManifestList]; ok {
		return known, nil
	}
	manifests, err := s.Manifests(t.fs.IO(ctx))
	if err != nil {
		return nil, fmt.Errorf("read manifest list %s: %w", s.ManifestList, err)
	}
	locations := make([]unique.Handle[string], len(manifests))
	for i, m := range manifests {
		locations[i] = unique.Make(m.FilePath())
	}
	if t.lists == nil {
		t.lists = map[string][]unique.Handle[string]{}
	}
	t.lists[s.ManifestList] = locations
	return locations, nil
}
