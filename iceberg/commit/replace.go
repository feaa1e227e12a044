package commit

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strconv"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/deletes"
)

// Replacing small files by the merged one is one commit, like those that add rows:
//
//	before    a  b  c  d  e        d, e: files that came while a, b, c were merged
//	after     abc      d  e        one snapshot, operation "replace"
//
// The commit asserts main's newest snapshot. So if an engine changes the table at the same time,
// one of the two commits fails. If it is this one, the loaded table shows whether the merged file
// still has the rows of its sources. If not, the merge is dropped. Rows that were deleted meanwhile
// are deleted in the merged file, too (deletes.go). The table has the same rows before and after,
// so the operation is "replace" also then.

// manifestFilesMax bounds the files that a manifest lists after a merge, since each merge writes
// the manifests of its sources again.
const manifestFilesMax = 4096

// errStale: the table changed, so that the merged file does not fit any more.
var errStale = errors.New("another writer changed the files that were merged; the next plan starts from the table's new state")

// CommitMerge replaces the sources of a written merge by its files. After an error the merge is
// dropped, and its files may be orphans.
func (c *Committer) CommitMerge(ctx context.Context, m *Merge) error {
	t := m.table
	t.learn(m)
	t.merging = nil
	sources := m.sources()
	if len(sources) == 0 {
		return nil // the files have different columns; the next plan knows
	}
	// The table may have been loaded again, or be another one, since the merge was planned.
	if !c.ready || c.pending != nil || t != &c.main && t != c.dead {
		return fmt.Errorf("replace small files of table %s: a round has failed meanwhile", t.ident)
	}
	if err := t.replace(ctx, m); err != nil {
		m.giveUp(err)
		c.ready = false // as after a round that failed
		return fmt.Errorf("replace small files of table %s: %w", t.ident, err)
	}
	c.merged.Files += int64(len(sources))
	c.merged.Bytes += sizeOf(sources)
	c.optimization.count(m)
	// Merges add snapshots, too, and an idle topic has no rounds that would remove them.
	return c.expire(ctx)
}

// replace commits the merge.
func (t *table) replace(ctx context.Context, m *Merge) error {
	var last error
	for attempt := range attemptsMax {
		if t.has(m.snapshot) {
			return nil // an earlier attempt was successful, although its reply was lost
		}
		if err := t.checkAncestry(); err != nil {
			return err
		}
		if m.uuid != t.meta.TableUUID() {
			return errStale
		}
		s, err := t.replacement(ctx, m, attempt)
		if err != nil {
			return err
		}
		if age := t.cfg.Now().Sub(m.began); age > mergeAgeMax {
			return fmt.Errorf("the merge began %s ago, so its files may have been deleted as orphans", age.Round(time.Second))
		}
		last = t.send(ctx, t.requirements(), advance(t, s))
		if last == nil || !undecided(last) {
			return last
		}
		if err := t.load(ctx); err != nil {
			return fmt.Errorf("%w (after: %w)", err, last)
		}
	}
	return last
}

// replacement returns the snapshot with the merged files in place of their sources, or errStale.
func (t *table) replacement(ctx context.Context, m *Merge, attempt int) (*icetable.Snapshot, error) {
	parent := t.meta.CurrentSnapshot()
	if parent == nil {
		return nil, errStale
	}
	have, err := parent.Manifests(t.fs.IO(ctx))
	if err != nil {
		return nil, fmt.Errorf("read manifest list %s: %w", parent.ManifestList, err)
	}
	if err := t.deleted.index.Load(ctx, t.fs, t.meta, have); err != nil {
		return nil, err
	}
	withDeletes := map[string]bool{}
	for _, f := range m.sources() {
		now := t.deleted.index.Estimate(f.path, f.seq)
		if now.Opaque {
			return nil, errStale
		}
		if now.Files > 0 || f.dropped != nil {
			withDeletes[f.path] = true
		}
	}
	manifests, entries, err := m.swapFiles(ctx, slices.DeleteFunc(have, empty))
	if err != nil {
		return nil, err
	}
	change := deleteChange{t: t, snapshot: m.snapshot}
	if len(withDeletes) > 0 {
		if manifests, err = change.carryOver(ctx, m, manifests); err != nil {
			return nil, blame(ctx, err, withDeletes)
		}
	}
	for chunk := range slices.Chunk(entries, manifestFilesMax) {
		one, err := t.writeManifest(ctx, m.snapshot, m.spec, chunk)
		if err != nil {
			return nil, err
		}
		manifests = append([]ice.ManifestFile{one}, manifests...)
	}
	summary := m.summary(t, parent)
	deletes.Count(summary.Properties, change.added, change.removed)
	return t.child(ctx, m.snapshot, attempt, summary, t.offsets, manifests)
}

// swapFiles returns the manifests that list no source, and the entries that take the place of the
// others: the merged files, the sources as deleted files, and the files that stay.
func (m *Merge) swapFiles(ctx context.Context, have []ice.ManifestFile) (kept []ice.ManifestFile, entries []ice.ManifestEntry, _ error) {
	t, sources := m.table, map[string]candidate{}
	for _, f := range m.sources() {
		sources[f.path] = f
	}
	for _, f := range m.results() {
		entries = append(entries, ice.NewManifestEntry(ice.EntryStatusADDED, &m.snapshot, nil, nil, f))
	}
	found, io := 0, t.fs.IO(ctx) // one limit for all entries that are kept
	for _, mf := range have {
		if has, err := m.listsAny(ctx, mf, sources); err != nil {
			return nil, nil, err
		} else if !has {
			kept = append(kept, mf)
			continue
		}
		// The manifest is written again: without its deleted entries, which belong to older snapshots,
		// and with the sources as deleted ones.
		after, removed, err := entriesAfter(io, t.meta, m.snapshot, mf, func(f ice.DataFile) bool { _, ok := sources[f.FilePath()]; return ok })
		if err != nil {
			return nil, nil, err
		}
		for _, e := range after {
			// The rows have got ids since the plan, or an engine has added the file again.
			if f, ok := sources[e.DataFile().FilePath()]; ok && (e.SequenceNum() != f.seq || !reflect.DeepEqual(e.DataFile().FirstRowID(), f.firstRowID)) {
				return nil, nil, errStale
			}
		}
		entries, found = append(entries, after...), found+len(removed)
	}
	// An engine has replaced or removed some of the files, or listed one twice.
	if found != len(sources) && !t.cfg.Faults.CommitStaleMerge {
		return nil, nil, errStale
	}
	return kept, entries, nil
}

// listsAny reports whether a manifest lists any of the files.
func (m *Merge) listsAny(ctx context.Context, manifest ice.ManifestFile, files map[string]candidate) (bool, error) {
	if !m.table.mergeable(manifest) {
		return false, nil
	}
	listed, err := m.table.filesOf(ctx, manifest, listingOf(manifest, m.large))
	return slices.ContainsFunc(listed, func(f candidate) bool { _, ok := files[f.path]; return ok }), err
}

// summary returns the summary of the snapshot. The table's offsets do not change, so it names those
// of the snapshot before: a rollback to either is the same state.
func (m *Merge) summary(t *table, parent *icetable.Snapshot) *icetable.Summary {
	p := ice.Properties{}
	if t.offsets.Seq > 0 {
		p[SummarySeq], p[SummaryHash] = strconv.FormatUint(t.offsets.Seq, 10), t.offsets.Hash()
	}
	sources, results := m.sources(), m.results()
	var rows, bytes, sourceRows int64
	for _, f := range sources {
		sourceRows += f.rows
	}
	for _, f := range results {
		rows, bytes = rows+f.Count(), bytes+f.FileSizeBytes()
	}
	for name, n := range map[string]struct{ added, removed int64 }{
		"records": {rows, sourceRows}, "data-files": {int64(len(results)), int64(len(sources))}, "files-size": {bytes, sizeOf(sources)},
	} {
		removed := "deleted-" + name
		if name == "files-size" {
			removed = "removed-" + name
		}
		p["added-"+name], p[removed] = strconv.FormatInt(n.added, 10), strconv.FormatInt(n.removed, 10)
		text, _ := property(parent, "total-"+name)
		if before, err := strconv.ParseInt(text, 10, 64); err == nil { // else another writer left no total
			p["total-"+name] = strconv.FormatInt(before+n.added-n.removed, 10)
		}
	}
	keepDeleteTotals(p, parent)
	return &icetable.Summary{Operation: icetable.OpReplace, Properties: p}
}
