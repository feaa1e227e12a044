package maintain

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/internal/deletes"
	"tidewater/iceberg/internal/manifestfile"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/limit/turns"
)

// mergePlanner is a table, and what the plans of its merges remember.
type mergePlanner struct {
	*snapshot.Table
	limits *Config
	// listed has the files of the manifests that were read, and small counts the small ones.
	listed map[manifestKey][]candidate
	small  int
	// shapes has the schema ids of the files that were opened, as of schema shapesFor.
	shapes    map[pathHash]int
	shapesFor int
	failed    map[pathHash]int // how often a file could not be read
	deleted   deletedRows
	// settled: the last plan found nothing to merge. The table had settledAt then.
	settled   bool
	settledAt snapshot.Activity
}

// currentPlanners returns the planner of the topic's table, and then that of its dead letters.
func (mt *Maintainer) currentPlanners() (planners []*mergePlanner) {
	all := mt.tables.All()
	// The committer may have replaced a table. Its successor begins with no knowledge of files.
	maps.DeleteFunc(mt.planners, func(t *snapshot.Table, _ *mergePlanner) bool { return !slices.Contains(all, t) })
	for _, t := range all {
		if mt.planners[t] == nil {
			mt.planners[t] = &mergePlanner{Table: t, limits: mt.cfg}
		}
		planners = append(planners, mt.planners[t])
	}
	return planners
}

// candidate is a live data file that a merge can take.
type candidate struct {
	path             string
	bytes, rows, seq int64
	partition        string // files with the same text can be merged
	values           map[int]any
	firstRowID       *int64 // nil if the rows have no ids

	// deletes is what the manifests of the plan say, and deleted the most rows that are deleted. Write
	// makes that number exact, and sets dropped to the rows' positions if there are any.
	deletes deletes.Estimate
	deleted int64
	dropped *dv.RoaringPositionBitmap
}

// manifestKey says what was read of a manifest.
type manifestKey struct {
	path string
	// firstRowID is from the manifest list, or -1. The same manifest gets one after an upgrade.
	firstRowID int64
	large      bool // large files were kept, too
}

// PlanMerge returns the next merge, and nil if no table has enough small files. It reads manifests
// that were written since the last plan. With keepFiles only an optimization merges files.
func (mt *Maintainer) PlanMerge(ctx context.Context, keepFiles bool) (*Merge, error) {
	tables := mt.currentPlanners()
	// The tables take turns, since a busy one always has files to merge.
	if mt.lettersFirst {
		slices.Reverse(tables)
	}
	// An optimization comes first. It ends when neither table has files left for it.
	if o := mt.optimization; mt.Optimizing() {
		if m, err := mt.planMerge(ctx, tables, mergePolicy{small: o.choose, due: o.due}); m != nil || err != nil {
			return m, err
		}
		o.end(nil)
	}
	tables = slices.DeleteFunc(tables, func(t *mergePlanner) bool { return keepFiles || !t.mayMerge() })
	m, err := mt.planMerge(ctx, tables, background)
	// The tables before the chosen one had nothing to merge. They need no plan until they change.
	for _, t := range tables {
		if err != nil || m != nil && m.table == t {
			break
		}
		t.settled, t.settledAt = !t.deleted.waiting, t.Activity
	}
	return m, err
}

// MayMerge reports whether a plan could find files outside an optimization. The tables need not be
// loaded.
func (mt *Maintainer) MayMerge() bool {
	return slices.ContainsFunc(mt.currentPlanners(), (*mergePlanner).mayMerge)
}

// mayMerge returns false if nothing was due at the last plan, and few files and no deletes came
// since.
func (t *mergePlanner) mayMerge() bool {
	return !t.settled || t.Activity.Deletes != t.settledAt.Deletes || t.Activity.Files-t.settledAt.Files >= t.limits.MergeFiles
}

// mergePolicy says which files a plan takes.
type mergePolicy struct {
	// small returns the small files of one table partition to merge next, or none.
	small func(t *mergePlanner, files []candidate) []candidate
	// Otherwise the plan takes the files of which thinPercent are deleted, and which are due.
	thinPercent int64
	due         func(t *mergePlanner, f candidate) bool
}

// background is the policy outside of optimizations.
var background = mergePolicy{small: (*mergePlanner).choose, thinPercent: thinPercent, due: func(t *mergePlanner, f candidate) bool {
	since, watched := t.deleted.thinSince[hashOf(f.path)]
	return watched && t.Config.Now().Sub(since) >= thinDelay
}}

// group returns the files of one table partition to merge next, or nil.
func (p mergePolicy) group(t *mergePlanner, files []candidate) *mergeGroup {
	if small := smallOf(t, files); len(small) > 0 {
		if chosen := p.small(t, small); len(chosen) > 0 {
			return t.group(chosen)
		}
	}
	thin := slices.DeleteFunc(slices.Clone(files), func(f candidate) bool { return !f.thin(p.thinPercent) || !p.due(t, f) })
	if len(thin) == 0 {
		return nil
	}
	chosen, _ := t.upTo(thin)
	g := t.group(chosen)
	g.forDeletes = true
	return g
}

// smallOf returns the small ones of some files.
func smallOf(t *mergePlanner, files []candidate) []candidate {
	return slices.DeleteFunc(slices.Clone(files), func(f candidate) bool { return !t.isSmall(f.bytes) })
}

// planMerge returns a merge for the first of the tables in which the policy finds files.
func (mt *Maintainer) planMerge(ctx context.Context, tables []*mergePlanner, p mergePolicy) (*Merge, error) {
	for _, t := range tables {
		m, err := t.planMerge(ctx, p)
		if err != nil {
			return nil, fmt.Errorf("plan a merge of small files of table %s: %w", t.Ident, err)
		}
		if m != nil {
			mt.lettersFirst = t.Table == mt.tables.Main
			return m, nil
		}
	}
	return nil, nil
}

// planMerge chooses files of the table.
func (t *mergePlanner) planMerge(ctx context.Context, p mergePolicy) (*Merge, error) {
	t.Pinned = nil
	candidates, err := t.candidates(ctx)
	if err != nil {
		return nil, err
	}
	var due []*mergeGroup
	for _, files := range candidates {
		if g := p.group(t, files); g != nil {
			due = append(due, g)
		}
	}
	if len(due) == 0 {
		return nil, nil
	}
	t.pruneNotes()
	// The table partitions with the most files come first, so that none waits for ever.
	slices.SortStableFunc(due, func(a, b *mergeGroup) int { return cmp.Compare(len(b.files), len(a.files)) })
	fs := t.Config.FS
	var m *Merge
	fs.Store = &readCache{Store: fs.Store, hold: func(bytes int64) bool { return m.Hold(bytes, true) }}
	m = &Merge{Hold: func(int64, bool) bool { return true }, table: t, uuid: t.Meta.TableUUID(), snapshot: t.Config.NewID(), now: t.Config.Now,
		from: scan.At(fs, t.Ident, t.Meta), large: !t.deleted.index.Empty(), thinPercent: p.thinPercent}
	// A merge is no more work than one large file, so that other tables get their turn.
	files, bytes := 0, int64(0)
	for _, g := range due {
		if size := sizeOf(g.files); files == 0 || files+len(g.files) <= mergeFilesMax && bytes+size <= t.limits.MergeBytes {
			files, bytes = files+len(g.files), bytes+size
			m.groups = append(m.groups, g)
		}
	}
	t.Pinned = map[string]bool{}
	schemas := t.Meta.Schemas() // a deep copy, so the groups share it
	for _, g := range m.groups {
		g.request.Schemas = schemas
		for _, f := range g.files {
			t.Pinned[f.path] = true
		}
	}
	return m, nil
}

// sizeOf returns the size of files in bytes.
func sizeOf(files []candidate) (n int64) {
	for _, f := range files {
		n += f.bytes
	}
	return n
}

// candidates returns the files that may be merged: small ones, and those with deleted rows. Each
// list has the files of one table partition that have the same columns.
func (t *mergePlanner) candidates(ctx context.Context) ([][]candidate, error) {
	s := t.Meta.CurrentSnapshot()
	if s == nil || t.Meta.Version() < 2 {
		return nil, nil
	}
	if t.Spec == nil {
		if err := t.ChooseSpec(ctx); err != nil {
			return nil, err
		}
	}
	if id := t.Meta.CurrentSchema().ID; id != t.shapesFor {
		t.shapes, t.shapesFor = nil, id // the same columns may have a newer id now
	}
	manifests, err := t.Manifests(ctx, s)
	if err != nil {
		return nil, err
	}
	if err := t.deleted.index.Load(ctx, t.Config.FS, t.Meta, manifests); err != nil {
		return nil, err
	}
	lists, large := map[string][]candidate{}, !t.deleted.index.Empty()
	var seen fileCounts
	job, bytes := turns.JobOf(ctx), t.deleted.index.Bytes()
	current := map[manifestKey][]candidate{} // what to keep in t.listed
	files := t.Config.FS.ReadAhead()
	files.ExpectManifests(manifests, func(m ice.ManifestFile) bool {
		_, known := t.listed[listingOf(m, large)]
		return !known && t.mergeable(m)
	})
	for _, m := range manifests {
		if !t.mergeable(m) || seen.small >= smallFilesMax {
			continue
		}
		key := listingOf(m, large && seen.large < smallFilesMax)
		if current[key], err = t.filesOf(ctx, files.FS, m, key); err != nil {
			return nil, err
		}
		for _, f := range current[key] {
			// Each file is compared with up to 10,000 delete files.
			if err := job.Compute(ctx); err != nil {
				return nil, err
			}
			bytes += int64(f.memoryBytes())
			seen.add(t.isSmall(f.bytes), f.weight())
			t.deleted.describe(&f)
			if f.deletes.Opaque || t.failed[hashOf(f.path)] >= mergeTriesMax || !t.isSmall(f.bytes) && f.deleted == 0 {
				continue
			}
			if id := t.shape(f.path); id != translate.NoSchema {
				key := fmt.Sprint(id, f.partition)
				lists[key] = append(lists[key], f)
			}
		}
		job.Idle()
		if err := turns.Keep(ctx, bytes); err != nil {
			return nil, err
		}
	}
	t.listed, t.small = current, seen.smallFiles
	var out [][]candidate
	for _, key := range slices.Sorted(maps.Keys(lists)) {
		out = append(out, lists[key])
	}
	t.deleted.watch(out, t.Config.Now())
	return out, nil
}

// fileCounts has the weights of small and of large files, and the number of small ones.
type fileCounts struct{ small, large, smallFiles int }

func (c *fileCounts) add(small bool, weight int) {
	if small {
		c.small, c.smallFiles = c.small+weight, c.smallFiles+1
	} else {
		c.large += weight
	}
}

// mergeable reports whether the manifest's files may be merged: those of the partition spec by
// which files are written now.
func (t *mergePlanner) mergeable(m ice.ManifestFile) bool {
	return m.ManifestContent() == ice.ManifestContentData && int(m.PartitionSpecID()) == t.Spec.ID() && !snapshot.OnlyRemoves(m)
}

func listingOf(m ice.ManifestFile, large bool) manifestKey {
	return manifestKey{path: m.FilePath(), firstRowID: *cmp.Or(m.FirstRowID(), new(int64(-1))), large: large}
}

// filesOf returns the live files of a manifest that a merge can take. A manifest never changes, so
// it is read once.
func (t *mergePlanner) filesOf(ctx context.Context, fs tablefs.FS, m ice.ManifestFile, what manifestKey) ([]candidate, error) {
	if known, ok := t.listed[what]; ok {
		return known, nil
	}
	var files []candidate
	weight := 0
	for e, err := range manifestfile.Entries(fs.IO(ctx), t.Meta, m) {
		if err != nil {
			return nil, fmt.Errorf("read manifest %s: %w", m.FilePath(), err)
		}
		f := e.DataFile()
		if !t.wrote(f.FilePath()) || !what.large && !t.isSmall(f.FileSizeBytes()) || weight >= smallFilesMax {
			continue
		}
		one := candidate{path: f.FilePath(), bytes: f.FileSizeBytes(), rows: f.Count(), seq: e.SequenceNum(), values: f.Partition(),
			firstRowID: f.FirstRowID()}
		var fits bool
		if one.partition, fits = partitionText(one.values); fits {
			files, weight = append(files, one), weight+one.weight()
		}
	}
	return files, nil
}

// isSmall reports whether a file of this size in bytes is still merged with others.
func (t *mergePlanner) isSmall(bytes int64) bool { return bytes < t.limits.MergeBytes/2 }

// wrote reports whether a committer wrote the data file, going by its name (translate.Config.Name).
// An engine's files are not merged: they may be encoded in any way, need any amount of memory, or
// lie in another bucket.
func (t *mergePlanner) wrote(path string) bool { return snapshot.Wrote(t.Meta.Location(), path) }

// shape returns which columns a file has, as far as that is known. New files have those of the
// table's schema.
func (t *mergePlanner) shape(path string) int {
	if id, ok := t.shapes[hashOf(path)]; ok {
		return id
	}
	return t.shapesFor
}

// choose returns the files of one table partition to merge next, the oldest first, and none if a
// merge would not be worth it yet.
func (t *mergePlanner) choose(files []candidate) []candidate {
	var classes [mergeClasses][]candidate
	newest := files[0].seq
	for _, f := range files {
		k := t.class(f.bytes)
		classes[k] = append(classes[k], f)
		newest = max(newest, f.seq)
	}
	// Small classes first: they have the most files, and cost the least.
	for k := mergeClasses - 1; k >= 0; k-- {
		chosen, full := t.upTo(classes[k])
		if len(chosen) >= t.limits.MergeFiles || full && len(chosen) > 1 {
			return chosen
		}
	}
	if t.Meta.LastSequenceNumber()-newest < quietCommits {
		return nil
	}
	slices.SortFunc(files, func(a, b candidate) int { return cmp.Or(cmp.Compare(a.bytes, b.bytes), cmp.Compare(a.path, b.path)) })
	n, sum := 0, int64(0)
	for ; n < len(files) && (n < 2 || files[n].bytes <= quietRatio*sum); n++ {
		sum += files[n].bytes
	}
	if chosen, _ := t.upTo(files[:n]); len(chosen) >= quietFiles {
		return chosen
	}
	return nil
}

// class returns the size class of a file, 0 for the largest files that are still merged.
func (t *mergePlanner) class(bytes int64) int {
	k := 0
	for limit := t.limits.MergeBytes / 2 / int64(t.limits.MergeFiles); k < mergeClasses-1 && bytes < limit; k++ {
		limit /= int64(t.limits.MergeFiles)
	}
	return k
}

// upTo returns the oldest files that make one file of the wanted size, and at least one of them.
// full: one more would be too much.
func (t *mergePlanner) upTo(files []candidate) (chosen []candidate, full bool) {
	files = slices.Clone(files)
	slices.SortFunc(files, func(a, b candidate) int { return cmp.Or(cmp.Compare(a.seq, b.seq), cmp.Compare(a.path, b.path)) })
	sum := int64(0)
	for i, f := range files {
		if sum += f.bytes; i > 0 && sum > t.limits.MergeBytes || i == groupFilesMax {
			return files[:i], true
		}
	}
	return files, false
}

// group returns the group of files. All that Write needs is copied, because rounds go on meanwhile.
func (t *mergePlanner) group(files []candidate) *mergeGroup {
	g := &mergeGroup{config: t.Config.Translate}
	g.request = translate.MergeRequest{Spec: *t.Spec, Partition: files[0].values, Location: t.Meta.Location()}
	live := 0.0
	for _, f := range files {
		live += float64(f.bytes) * (1 - float64(f.deleted)/float64(max(f.rows, 1)))
	}
	// The merged file can be smaller than its sources together, so leave a margin of a third.
	g.request.Final = !t.isSmall(int64(live) * 2 / 3)
	g.setFiles(slices.Clone(files)) // they may be a small part of a long list
	location := t.Config.NewName()
	g.config.FS, g.config.Log, g.config.Name = t.Config.FS, t.Config.Log, func() string { return location }
	return g
}
