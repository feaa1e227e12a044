package maintain

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/limit/turns"
)

// Replacing small files by the merged one is one commit, like those that add rows:
//
//	before    a  b  c  d  e        d, e: files that came while a, b, c were merged
//	after     abc      d  e        one snapshot, operation "replace"
//
// The commit asserts main's newest snapshot. So if an engine changes the table at the same time,
// one of the two commits fails. If it is this one, the loaded table shows whether the merged file
// still has the rows of its sources. If not, the merge is dropped. Rows that were deleted meanwhile
// are deleted in the merged file, too (merge_deletes.go). The table has the same rows before and
// after, so the operation is "replace" also then.

// ErrStale reports that the table changed, so that the merged file does not fit any more.
var ErrStale = errors.New("another writer changed the files that were merged; the next plan starts from the table's new state")

// CommitMerge replaces the sources of a written merge by its files. After an error the merge is
// dropped, and its files may be orphans.
func (mt *Maintainer) CommitMerge(ctx context.Context, m *Merge) error {
	t, sources := m.table, m.sources()
	if err := t.replace(ctx, m); err != nil {
		m.Failed(err)
		return fmt.Errorf("replace small files of table %s: %w", t.Ident, err)
	}
	mt.merged.Files += int64(len(sources))
	mt.merged.Bytes += sizeOf(sources)
	if mt.Optimizing() {
		mt.optimization.count(m)
	}
	return nil
}

// replace commits the merge.
func (t *mergePlanner) replace(ctx context.Context, m *Merge) error {
	return t.Retry(ctx, m.snapshot, func(attempt int) error {
		if m.uuid != t.Meta.TableUUID() {
			return ErrStale
		}
		s, err := t.replacement(ctx, m, attempt)
		if err != nil {
			return err
		}
		if age := t.Config.Now().Sub(m.began); age > MergeAgeMax {
			return fmt.Errorf("the merge began %s ago, so its files may have been deleted as orphans", age.Round(time.Second))
		}
		return t.Commit(ctx, t.Advance(s)...)
	})
}

// replacement returns the snapshot with the merged files in place of their sources, or ErrStale.
func (t *mergePlanner) replacement(ctx context.Context, m *Merge, attempt int) (*icetable.Snapshot, error) {
	parent := t.Meta.CurrentSnapshot()
	if parent == nil {
		return nil, ErrStale
	}
	have, err := t.Manifests(ctx, parent)
	if err != nil {
		return nil, err
	}
	if err := t.deleted.index.Load(ctx, t.Config.FS, t.Meta, have); err != nil {
		return nil, err
	}
	// Deletes may have come since the plan. Only those by position can move to the merged file.
	withDeletes := map[string]bool{}
	for _, f := range m.sources() {
		if err := turns.JobOf(ctx).Compute(ctx); err != nil {
			return nil, err
		}
		now := t.deleted.index.Estimate(f.path, f.seq)
		if now.Opaque {
			return nil, ErrStale
		}
		if now.Files > 0 || f.dropped != nil {
			withDeletes[f.path] = true
		}
	}
	turns.JobOf(ctx).Idle()
	manifests, entries, err := m.swapFiles(ctx, slices.DeleteFunc(have, snapshot.OnlyRemoves))
	if err != nil {
		return nil, err
	}
	summary := m.summary(t.Offsets, parent)
	if len(withDeletes) > 0 {
		if manifests, err = t.carryOver(ctx, m, summary, manifests); err != nil {
			return nil, blame(ctx, err, withDeletes)
		}
	}
	written, err := t.WriteManifests(ctx, m.snapshot, entries)
	if err != nil {
		return nil, err
	}
	slices.Reverse(written) // a list has its newest manifest first
	return t.Child(ctx, m.snapshot, attempt, summary, t.Offsets, append(written, manifests...))
}

// swapFiles returns the manifests that list no source, and the entries that take the place of the
// others: the merged files, the sources as deleted files, and the files that stay.
func (m *Merge) swapFiles(ctx context.Context, have []ice.ManifestFile) (kept []ice.ManifestFile, entries []ice.ManifestEntry, _ error) {
	t, sources := m.table, map[string]candidate{}
	for _, f := range m.sources() {
		sources[f.path] = f
	}
	entries = snapshot.AddedEntries(m.snapshot, m.results())
	files := t.Config.FS.ReadAhead()
	files.ExpectManifests(have, func(mf ice.ManifestFile) bool {
		listed, known := t.listed[listingOf(mf, m.large)]
		return t.mergeable(mf) && (!known || containsAny(listed, sources))
	})
	found, io := 0, files.IO(ctx) // one limit for all entries that are kept
	for _, mf := range have {
		if has, err := m.listsAny(ctx, files.FS, mf, sources); err != nil {
			return nil, nil, err
		} else if !has {
			kept = append(kept, mf)
			continue
		}
		// The manifest is written again: without its deleted entries, which belong to older snapshots,
		// and with the sources as deleted ones.
		after, removed, err := snapshot.EntriesAfter(io, t.Meta, m.snapshot, mf, func(f ice.DataFile) bool { _, ok := sources[f.FilePath()]; return ok })
		if err != nil {
			return nil, nil, err
		}
		for _, e := range after {
			// The rows have got ids since the plan, or an engine has added the file again.
			if f, ok := sources[e.DataFile().FilePath()]; ok && (e.SequenceNum() != f.seq || !reflect.DeepEqual(e.DataFile().FirstRowID(), f.firstRowID)) {
				return nil, nil, ErrStale
			}
		}
		entries, found = append(entries, after...), found+len(removed)
	}
	// An engine has replaced or removed some of the files, or listed one twice.
	if found != len(sources) && !t.Config.Faults.CommitStaleMerge {
		return nil, nil, ErrStale
	}
	return kept, entries, nil
}

// listsAny reports whether a manifest lists any of the files.
func (m *Merge) listsAny(ctx context.Context, fs tablefs.FS, manifest ice.ManifestFile, files map[string]candidate) (bool, error) {
	if !m.table.mergeable(manifest) {
		return false, nil
	}
	listed, err := m.table.filesOf(ctx, fs, manifest, listingOf(manifest, m.large))
	return containsAny(listed, files), err
}

func containsAny(listed []candidate, files map[string]candidate) bool {
	return slices.ContainsFunc(listed, func(f candidate) bool { _, ok := files[f.path]; return ok })
}

// summary returns the summary of the snapshot. The table's offsets do not change, so it names those
// of the snapshot before: a rollback to either is the same state.
func (m *Merge) summary(offsets snapshot.Offsets, parent *icetable.Snapshot) *icetable.Summary {
	summary := snapshot.NewSummary(icetable.OpReplace, parent, m.results())
	var removed snapshot.Totals
	for _, f := range m.sources() {
		removed.Files, removed.Rows, removed.Bytes = removed.Files+1, removed.Rows+f.rows, removed.Bytes+f.bytes
	}
	if snapshot.CountRemoved(summary, removed); offsets.Seq > 0 {
		offsets.Stamp(summary)
	}
	return summary
}
