package commit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
)

// Replacing small files by the merged one is one commit, like those that add rows:
//
//	before    a  b  c  d  e        d, e: files that came while a, b, c were merged
//	after     abc      d  e        one snapshot, operation "replace"
//
// The commit asserts main's newest snapshot. So if an engine changes the table at the same time,
// one of the two commits fails. If it is this one, the loaded table shows whether the merged file
// still has exactly the rows of its sources. If not, the merge is dropped.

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
	sources := m.sources()
	if len(sources) == 0 {
		return nil // the files have different columns; the next plan knows
	}
	// The table may have been loaded again, or be another one, since the merge was planned.
	if !c.ready || c.pending != nil || t != &c.main && t != c.dead {
		return fmt.Errorf("replace small files of table %s: a round has failed meanwhile", t.ident)
	}
	if err := t.replace(ctx, m); err != nil {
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
	gone := map[string]bool{}
	for _, f := range m.sources() {
		gone[f.path] = true
	}
	deletes, err := t.deleteFiles(ctx, have)
	if err != nil {
		return nil, err
	}
	var entries []ice.ManifestEntry
	for _, f := range m.results() {
		entries = append(entries, ice.NewManifestEntry(ice.EntryStatusADDED, &m.snapshot, nil, nil, f))
	}
	var manifests []ice.ManifestFile
	found, io := 0, t.fs.IO(ctx) // one limit for all entries that are kept
	for _, mf := range have {
		if empty(mf) {
			continue
		}
		has, err := t.listsAny(ctx, mf, gone)
		if err != nil {
			return nil, err
		}
		if !has {
			manifests = append(manifests, mf)
			continue
		}
		// The manifest is written again: without its deleted entries, which belong to older snapshots,
		// and with the sources as deleted ones.
		for e, err := range mf.Entries(io, true) {
			if err != nil {
				return nil, fmt.Errorf("read manifest %s: %w", mf.FilePath(), err)
			}
			status, id, seq := ice.EntryStatusEXISTING, e.SnapshotID(), e.SequenceNum()
			if gone[e.DataFile().FilePath()] {
				// An engine has deleted rows of the file since the plan. The merged file still has them.
				if deletes.apply(e.DataFile().FilePath(), seq) {
					return nil, errStale
				}
				status, id = ice.EntryStatusDELETED, m.snapshot
				found++
			}
			entries = append(entries, ice.NewManifestEntry(status, &id, &seq, e.FileSequenceNum(), e.DataFile()))
		}
	}
	// An engine has replaced or removed some of the files, or listed one twice.
	if found != len(gone) && !t.cfg.Faults.CommitStaleMerge {
		return nil, errStale
	}
	for chunk := range slices.Chunk(entries, manifestFilesMax) {
		one, err := t.writeManifest(ctx, m.snapshot, m.spec, chunk)
		if err != nil {
			return nil, err
		}
		manifests = append([]ice.ManifestFile{one}, manifests...)
	}
	return t.child(ctx, m.snapshot, attempt, m.summary(t, parent), t.offsets, manifests)
}

// listsAny reports whether a manifest lists any of the files.
func (t *table) listsAny(ctx context.Context, m ice.ManifestFile, files map[string]bool) (bool, error) {
	if !t.mergeable(m) {
		return false, nil
	}
	small, err := t.smallFiles(ctx, m)
	return slices.ContainsFunc(small, func(f smallFile) bool { return files[f.path] }), err
}

// summary returns the summary of the snapshot. The table's offsets do not change, so it names those
// of the snapshot before: a rollback to either is the same state.
func (m *Merge) summary(t *table, parent *icetable.Snapshot) *icetable.Summary {
	p := ice.Properties{}
	if t.offsets.Seq > 0 {
		p[SummarySeq], p[SummaryHash] = strconv.FormatUint(t.offsets.Seq, 10), t.offsets.Hash()
	}
	sources, results := m.sources(), m.results()
	var rows, bytes int64
	for _, f := range results {
		rows, bytes = rows+f.Count(), bytes+f.FileSizeBytes()
	}
	for name, n := range map[string]struct{ added, removed int64 }{
		"records": {rows, rows}, "data-files": {int64(len(results)), int64(len(sources))}, "files-size": {bytes, sizeOf(sources)},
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
