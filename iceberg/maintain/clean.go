package maintain

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/internal/manifestfile"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/limit/turns"
	"tidewater/internal/objstore"
)

// An orphan is a file in a table's folder that no snapshot refers to: a merge has replaced it, or
// its commit never happened. It is deleted when it is old enough that no commit can still add it,
// and unused for long enough that no query can still read it.

// unusedMax bounds how many unused files are remembered between two searches. A busy table replaces
// 30,000 files a day.
const unusedMax = 100_000

// unusedFile is an orphan that waits for its deletion. If two keys have the same hash, the second
// file only waits less for queries.
type unusedFile struct {
	key   pathHash
	since int64 // when it was found, in Unix nanoseconds
}

// UnusedFileBytes is the memory for one orphan that waits for its deletion.
const UnusedFileBytes = 16

func byKey(a, b unusedFile) int { return cmp.Compare(a.key, b.key) }

// UnusedFiles returns how many orphans the next JobClean knows from earlier ones.
func (mt *Maintainer) UnusedFiles() int { return len(mt.unused) }

// ForgetUnused keeps at most n of those orphans. The others begin their wait with a later search.
func (mt *Maintainer) ForgetUnused(n int) {
	mt.unused = slices.Clone(mt.unused[:min(n, len(mt.unused))])
}

// listedBytesMax is about the memory of the objects that one pass over the manifests checks. It is
// enough for 100,000. A search also ends once it has found as many orphans.
const listedBytesMax = 32 << 20

// snapshotFileTypes are the endings of the files in metadata/ that belong to snapshots.
var snapshotFileTypes = []string{".avro", ".stats", ".puffin", ".parquet", ".orc"}

// ownDeletes matches the delete files that a committer writes, below the table's folder.
var ownDeletes = regexp.MustCompile(`^data/[0-9a-f]{32}-deletes\.(parquet|puffin)$`)

// clean does JobClean.
func (mt *Maintainer) clean(ctx context.Context, job Job) (r Report, err error) {
	if mt.tables.Config.External {
		return Report{External: true}, nil
	}
	age := OrphanAge
	if job.OlderThan != nil {
		age = *job.OlderThan
	}
	var unused []unusedFile // the next mt.unused; files that are gone drop out
	for _, t := range mt.tables.All() {
		folder := t.Config.FS.Folder(t.Meta.Location())
		orphans, more, err := mt.findOrphans(ctx, t, folder, age)
		if err != nil {
			return r, fmt.Errorf("collect orphans of %s: %w", t.Ident, err)
		}
		// findOrphans has loaded the table again.
		if !gcEnabled(t.Meta) {
			r.Disabled = true
			continue
		}
		r.More = r.More || more
		now := mt.tables.Config.Now()
		var keys []string
		for _, o := range orphans {
			f := unusedFile{hashOf(o.Key), now.UnixNano()}
			if i, known := slices.BinarySearchFunc(mt.unused, f, byKey); known {
				f = mt.unused[i]
			}
			if job.Now || now.Sub(time.Unix(0, f.since)) >= UnusedFor {
				keys = append(keys, o.Key)
				r.Files, r.Bytes = r.Files+1, r.Bytes+o.Size
				continue
			}
			r.Waiting++
			if len(unused) < unusedMax {
				unused = append(unused, f)
			}
		}
		if job.DryRun {
			continue
		}
		deleted, err := folder.Delete(ctx, keys...)
		mt.deleted += int64(deleted)
		if errors.Is(err, objstore.ErrDeleteRefused) {
			return Report{Refused: true}, nil
		} else if err != nil {
			return r, fmt.Errorf("delete orphans of %s: %w", t.Ident, err)
		}
	}
	if !job.DryRun {
		slices.SortFunc(unused, byKey)
		mt.unused = slices.Clone(unused) // without spare capacity
	}
	return r, nil
}

// owned returns those of the objects that are the table's own. Another table may be inside its
// folder, or have the same one.
func (mt *Maintainer) owned(ctx context.Context, t *snapshot.Table, folder *tablefs.Folder, objects []objstore.Info) (own []objstore.Info, err error) {
	if len(objects) > 0 && mt.cfg.OtherFolders != nil {
		if folder.Others, err = mt.cfg.OtherFolders(ctx, t.Ident); err != nil {
			return nil, err
		}
	}
	for _, o := range objects {
		if ok, err := folder.Owns(ctx, o.Key); err != nil {
			return nil, err
		} else if ok {
			own = append(own, o)
		}
	}
	return own, nil
}

// findOrphans returns the objects below data/ and metadata/ that no snapshot refers to and that are
// older than age by the store's clock. Of metadata/ only manifests, their lists and statistics
// count; the rest belongs to the catalog. more reports that it has stopped for lack of memory.
func (mt *Maintainer) findOrphans(ctx context.Context, t *snapshot.Table, folder *tablefs.Folder, age time.Duration) (all []objstore.Info, more bool, _ error) {
	now, err := t.Config.FS.Store.Now(ctx)
	if err != nil {
		return nil, false, err
	}
	location := t.Meta.Location()
	prefix, err := t.Config.FS.Key(location + "/")
	if err != nil {
		return nil, false, err
	}
	for after := ""; ; {
		old, next, err := olderThan(ctx, t, prefix, after, now, age)
		if err == nil && len(old) > 0 {
			old, err = unreferenced(ctx, t, old)
		}
		if err == nil {
			old, err = mt.owned(ctx, t, folder, old)
		}
		if err != nil || t.Meta.Location() != location { // a table that has moved no longer owns them
			return nil, false, err
		}
		if all, after = append(all, old...), next; after == "" || listedBytes(all) >= listedBytesMax {
			return all, after != "", nil
		}
		turns.JobOf(ctx).ReleaseKept() // other tables may wait for that memory
		if !turns.TryKeep(ctx, listedBytes(all)) {
			return all, true, nil
		}
	}
}

// listedBytes estimates the memory of objects.
func listedBytes(objects []objstore.Info) (bytes int64) {
	for _, o := range objects {
		bytes += int64(tablefs.LocationBytes + len(o.Key))
	}
	return bytes
}

// unreferenced loads the table, and returns those of the old objects that no snapshot refers to.
func unreferenced(ctx context.Context, t *snapshot.Table, old []objstore.Info) ([]objstore.Info, error) {
	// The load follows the listing. A file that was committed in between is in the loaded table; one
	// that was written in between is too young to be listed.
	if err := t.Load(ctx); err != nil {
		return nil, err
	}
	// Manifests can name any number of files, so only the listed objects are kept in memory. Compare
	// keys, not locations: s3a://lake/a names the same object as s3://lake/a.
	unused := make(map[string]bool, len(old))
	for _, o := range old {
		unused[o.Key] = true
	}
	err := eachFile(ctx, t, func(location string) (more bool) {
		if key, err := t.Config.FS.Key(location); err == nil { // others are not in this bucket
			delete(unused, key)
		}
		return len(unused) > 0
	})
	if err != nil {
		return nil, err
	}
	return slices.DeleteFunc(old, func(o objstore.Info) bool { return !unused[o.Key] }), nil
}

// olderThan returns the committer's files that were last changed more than age ago, from a key on.
// If it has stopped at listedBytesMax, next is the key after which the rest begins.
func olderThan(ctx context.Context, t *snapshot.Table, prefix, after string, now time.Time, age time.Duration) (old []objstore.Info, next string, _ error) {
	for bytes := int64(0); bytes < listedBytesMax; {
		page, err := t.Config.FS.Store.List(ctx, prefix, after, 1000)
		if err != nil {
			return nil, "", fmt.Errorf("list %s: %w", prefix, err)
		}
		known := len(old)
		for _, o := range page.Objects {
			after = o.Key
			dir := strings.TrimPrefix(o.Key, prefix)
			mine := strings.HasPrefix(dir, "data/") || strings.HasPrefix(dir, "metadata/") && slices.Contains(snapshotFileTypes, path.Ext(o.Key))
			before := now.Add(-age)
			// With one row per key, each commit replaces delete files. Ours belong to a single attempt.
			if ownDeletes.MatchString(dir) {
				before = now.Add(-min(age, OrphanAgeMin))
			}
			if mine && o.LastModified.Before(before) {
				old = append(old, o)
			}
		}
		bytes += listedBytes(old[known:])
		if err := snapshot.ReserveGathered(ctx, "listed files", bytes); err != nil || !page.More {
			return old, "", err
		}
	}
	return old, after, nil
}

// eachFile calls fn, once or more, for every file that a snapshot refers to, until fn returns
// false.
func eachFile(ctx context.Context, t *snapshot.Table, fn func(location string) (more bool)) error {
	used, err := t.MetadataFiles(ctx, nil)
	if err != nil {
		return err
	}
	for location := range used {
		if !fn(location) {
			return nil
		}
	}
	for m, err := range t.Config.FS.Manifests(ctx, fullestFirst(t.Meta.Snapshots()), math.MaxInt) { // MetadataFiles has limited them
		if err != nil {
			return err
		}
		// This leaves out the files that the snapshot deleted. Older snapshots that still have them list
		// them, too.
		for e, err := range manifestfile.Entries(m.FS.IO(ctx), t.Meta, m.File) {
			if err != nil {
				return fmt.Errorf("read manifest %s: %w", m.File.FilePath(), err)
			}
			if !fn(e.DataFile().FilePath()) {
				return nil
			}
		}
	}
	return nil
}

// fullestFirst moves the snapshots to the end that are followed by an append. Their children have
// all their files, so a search in a table without orphans ends after a few snapshots. Users write
// the summaries, so these decide only the order: no file is an orphan before all snapshots were
// read.
func fullestFirst(all []icetable.Snapshot) []icetable.Snapshot {
	appendedTo := map[int64]bool{}
	for _, s := range all {
		if s.ParentSnapshotID != nil && s.Summary != nil && s.Summary.Operation == icetable.OpAppend {
			appendedTo[*s.ParentSnapshotID] = true
		}
	}
	var first, last []icetable.Snapshot
	for _, s := range all {
		if appendedTo[s.SnapshotID] {
			last = append(last, s)
		} else {
			first = append(first, s)
		}
	}
	return append(first, last...)
}
