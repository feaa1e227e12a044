package maintain

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/objstore"
)

// Removal of old snapshots. Like the removal of orphans (clean.go) it follows one rule: find the
// candidates first, then load what is used, then delete the difference. A file that is written in
// between is never a candidate.

// expireBatch is how many snapshots must be due before they are removed, since that takes a commit.
const expireBatch = 10

// Expire removes the old snapshots of both tables, if there are enough to be worth a commit.
func (mt *Maintainer) Expire(ctx context.Context) error {
	var errs []error
	for _, t := range mt.tables.All() {
		x := mt.due(t, mt.tables.Config.Now(), Job{})
		if len(x.snapshots) < expireBatch && len(x.refs) == 0 {
			continue
		}
		err := mt.remove(ctx, t, x)
		if snapshot.Undecided(err) {
			err = t.Load(ctx) // the next round tries again
		}
		// An engine's clock is ahead. Until ours has caught up, the catalog refuses each commit without a
		// new snapshot. The table must not stop for that.
		if s := t.Meta.CurrentSnapshot(); errors.Is(err, catalog.ErrInvalid) && s != nil && s.TimestampMs > mt.tables.Config.Now().UnixMilli() {
			continue
		}
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

// send commits the removal of tags, branches and snapshots.
func (x expiry) send(ctx context.Context, t *snapshot.Table) error {
	requirements, refs := t.Requirements(), maps.Collect(t.Meta.Refs())
	var updates []icetable.Update
	for _, name := range x.refs {
		// A user may have moved the tag to a newer snapshot since the table was loaded.
		requirements = append(requirements, icetable.AssertRefSnapshotID(name, new(refs[name].SnapshotID)))
		updates = append(updates, icetable.NewRemoveSnapshotRefUpdate(name))
	}
	if len(x.snapshots) > 0 {
		updates = append(updates, icetable.NewRemoveSnapshotsUpdate(x.snapshots, false))
	}
	return t.Send(ctx, requirements, updates)
}

// remove removes snapshots and refs of a table in a commit of its own, and then the manifest lists,
// manifests and statistics that no snapshot refers to any more. Their data files become orphans
// (clean.go).
func (mt *Maintainer) remove(ctx context.Context, t *snapshot.Table, x expiry) error {
	ids := append([]int64{}, x.snapshots...) // not nil, which stands for all
	// After the commit the table no longer says which files these snapshots had, so list them before.
	var gone map[string]bool
	var err error
	keep := mt.tables.Config.External || mt.cfg.KeepExpired
	if !keep {
		if gone, err = t.MetadataFiles(ctx, ids); err != nil {
			return err
		}
	}
	if err := x.send(ctx, t); err != nil {
		return err
	}
	mt.expired += int64(len(ids))
	if keep || !gcEnabled(t.Meta) { // a user may have just set it
		return nil
	}
	// Other snapshots share most of these manifests, also some that were committed in the meantime. So
	// only the metadata after the commit shows what can be deleted. A crash before the deletion leaves
	// orphans.
	used, err := t.MetadataFiles(ctx, nil)
	if err != nil {
		return err
	}
	// Compare keys, not locations: s3a://lake/a names the same object as s3://lake/a.
	unused := map[string]bool{}
	for location := range gone {
		if key, err := t.Config.FS.Key(location); err == nil { // others are not in this bucket
			unused[key] = true
		}
	}
	for location := range used {
		if key, err := t.Config.FS.Key(location); err == nil {
			delete(unused, key)
		}
	}
	// Another writer can commit a snapshot that names any file. Folder deletes only the table's own.
	folder := t.Config.FS.Folder(t.Meta.Location())
	// A user may have registered this table's metadata under a second name, which still needs the
	// files.
	if len(unused) > 0 && mt.cfg.OtherFolders != nil {
		if folder.Others, err = mt.cfg.OtherFolders(ctx, t.Ident); errors.Is(err, catalog.ErrUnavailable) {
			return nil // the files become orphans
		} else if err != nil {
			return err
		}
	}
	_, err = folder.Delete(ctx, slices.Sorted(maps.Keys(unused))...)
	if err != nil && !errors.Is(err, objstore.ErrDeleteRefused) {
		return fmt.Errorf("delete metadata of expired snapshots of %s: %w", t.Ident, err)
	}
	return nil
}

// expireNow does JobExpire.
func (mt *Maintainer) expireNow(ctx context.Context, job Job) (r Report, err error) {
	for _, t := range mt.tables.All() {
		x := mt.due(t, mt.tables.Config.Now(), job)
		if !job.DryRun && len(x.snapshots)+len(x.refs) > 0 {
			if err := mt.remove(ctx, t, x); err != nil {
				return r, err
			}
		}
		r.Snapshots, r.Refs = r.Snapshots+int64(len(x.snapshots)), r.Refs+int64(len(x.refs))
		r.Disabled = r.Disabled || !gcEnabled(t.Meta)
	}
	return r, nil
}
