package commit

import (
	"cmp"
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table/dv"
	"github.com/google/uuid"

	"tidewater/iceberg/deletes"
	"tidewater/iceberg/manifestfile"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/translate"
)

// Every commit adds a small data file, and engines get slow with many of them. So the committer
// also merges small files into larger ones:
//
//	PlanMerge    choose groups of files                       a few small reads
//	Write        write the rows of each group into one file   long; commits go on meanwhile
//	CommitMerge  replace the groups by the new files          one short commit (replace.go)
//
// A group has files of one table partition. A merge takes the groups of many table partitions, so
// that a table which gets hundreds of files per commit does not need hundreds of commits for them.
//
// Files are chosen by size class, so that a row is rewritten once per class and not once per
// commit:
//
//	class   size of the file (default settings)
//	  3     below 2 KB
//	  2     2 KB to 64 KB
//	  1     64 KB to 2 MB
//	  0     2 MB to 64 MB
//	        larger files are written again only to drop deleted rows (deletes.go)
//
// A merge that is dropped, for whatever reason, leaves an orphan. The next plan starts from the
// table's state.

const (
	// smallFilesMax bounds how many small files a plan looks at. A table that was written without
	// merges can have millions; the newest are merged first. The same limit holds for the large
	// files of a table with deleted rows.
	smallFilesMax = 20_000
	// groupFilesMax bounds the files that become one, mergeFilesMax those of all groups of a merge,
	// and mergeClasses the size classes.
	groupFilesMax = 256
	mergeFilesMax = 4096
	mergeClasses  = 4
	// mergeTriesMax is how often a file that cannot be read is tried before merges leave it out. A
	// restart of the broker begins again.
	mergeTriesMax = 3
	// Until its commit a merged file looks like an orphan, and JobClean may delete those that are
	// OrphanAgeMin old. So a merge that is older than mergeAgeMax is dropped. On a slow store it ends
	// after mergeWriteMax with the groups that it has written.
	mergeAgeMax   = OrphanAgeMin / 2
	mergeWriteMax = mergeAgeMax / 3
	// A table partition is quiet if none of the last quietCommits commits added a file to it, for
	// example yesterday's partition in a table by day. Its files are then merged in groups of
	// quietFiles and more, if none is larger than quietRatio times the others together. So what is
	// left of it is few files, and a late record does not rewrite a large one.
	quietCommits = 500
	quietFiles   = 4
	quietRatio   = 4
)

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

// listing says what was read of a manifest.
type listing struct {
	path string
	// firstRowID is from the manifest list, or -1. The same manifest gets one after an upgrade.
	firstRowID int64
	large      bool // large files were kept, too
}

// Merges counts what was merged since the committer was created.
type Merges struct {
	// Files were replaced, and had Bytes. Both count dead letters, too.
	Files, Bytes int64
	// Waiting is how many files of the table are small enough to be merged, by the last plan.
	Waiting int64
}

// Merge is a planned merge of small files.
type Merge struct {
	table    *table
	uuid     uuid.UUID
	snapshot int64 // the id of the snapshot that replaces the files
	spec     ice.PartitionSpec
	groups   []*group
	// from is the table at the plan, in a readOnce. large says that the plan looked at large files.
	from  *scan.Table
	large bool
	// thinPercent is that of the plan's policy.
	thinPercent int64
	// applied has the delete files whose rows Write has left out, and counted the numbers of these
	// rows, by data file.
	applied map[string]*scan.Deletes
	counted map[string]rowCount
	began   time.Time // when Write was called
	// wait runs a function that waits for another broker.
	wait func(func())
}

// group is files of one table partition that become one file.
type group struct {
	files    []candidate
	request  translate.MergeRequest
	config   translate.Config
	merged   translate.Merged // set by Write
	assigned *Assignment      // nil if this broker merges the files
	// forDeletes: the files were chosen for their deleted rows, and not for their size.
	forDeletes bool
}

// PlanMerge returns the next merge, and nil if no table has enough small files. It reads manifests
// that were written since the last plan.
func (c *Committer) PlanMerge(ctx context.Context) (*Merge, error) {
	if !c.ready || c.pending != nil || c.unloaded != "" {
		return nil, nil
	}
	tables := c.tables()
	// The tables take turns, since a busy one always has files to merge.
	if c.lettersFirst {
		slices.Reverse(tables)
	}
	// An optimization comes first. It ends when neither table has files left for it.
	if o := c.optimization; o.running() {
		if m, err := c.planMerge(ctx, tables, mergePolicy{small: o.choose, due: o.due}); m != nil || err != nil {
			return m, err
		}
		o.end(nil)
	}
	tables = slices.DeleteFunc(tables, func(t *table) bool { return !c.mayMerge(t) })
	m, err := c.planMerge(ctx, tables, background)
	for _, t := range tables {
		if err != nil || m != nil && m.table == t {
			break
		}
		t.settled, t.added = !t.deleted.waiting, 0
	}
	return m, err
}

// mayMerge returns false if nothing was due at a table's last plan, and few files came since.
func (c *Committer) mayMerge(t *table) bool {
	return !c.cfg.Topic.KeepFiles && (!t.settled || t.added >= t.cfg.MergeFiles)
}

// mergePolicy says which files a plan takes.
type mergePolicy struct {
	// small returns the small files of one table partition to merge next, or none.
	small func(t *table, files []candidate) []candidate
	// Otherwise the plan takes the files of which thinPercent are deleted, and which are due.
	thinPercent int64
	due         func(t *table, f candidate) bool
}

// background is the policy outside of optimizations.
var background = mergePolicy{small: (*table).choose, thinPercent: thinPercent, due: func(t *table, f candidate) bool {
	return t.cfg.Now().Sub(t.deleted.thinSince[f.path]) >= thinDelay
}}

// group returns the files of one table partition to merge next, or nil.
func (p mergePolicy) group(t *table, files []candidate) *group {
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
func smallOf(t *table, files []candidate) []candidate {
	return slices.DeleteFunc(slices.Clone(files), func(f candidate) bool { return !t.isSmall(f.bytes) })
}

// planMerge returns a merge for the first of the tables in which the policy finds files.
func (c *Committer) planMerge(ctx context.Context, tables []*table, p mergePolicy) (*Merge, error) {
	for _, t := range tables {
		m, err := t.planMerge(ctx, p)
		if err != nil {
			return nil, fmt.Errorf("plan a merge of small files of table %s: %w", t.ident, err)
		}
		if m != nil {
			c.lettersFirst = t == &c.main
			c.spreader.assignMerge(m)
			return m, nil
		}
	}
	return nil, nil
}

// planMerge chooses files of the table.
func (t *table) planMerge(ctx context.Context, p mergePolicy) (*Merge, error) {
	t.merging = nil
	candidates, err := t.candidates(ctx)
	if err != nil {
		return nil, err
	}
	var due []*group
	for _, files := range candidates {
		if g := p.group(t, files); g != nil {
			due = append(due, g)
		}
	}
	if len(due) == 0 {
		return nil, nil
	}
	// The table partitions with the most files come first, so that none waits for ever.
	slices.SortStableFunc(due, func(a, b *group) int { return cmp.Compare(len(b.files), len(a.files)) })
	fs := t.fs
	fs.Store = &readOnce{Store: fs.Store}
	m := &Merge{table: t, uuid: t.meta.TableUUID(), snapshot: int64(t.cfg.Random() >> 1), spec: *t.spec, wait: waitInPlace,
		from: scan.At(fs, t.ident, t.meta), large: !t.deleted.index.Empty(), thinPercent: p.thinPercent}
	// A merge is no more work than one large file, so that other tables get their turn.
	files, bytes := 0, int64(0)
	for _, g := range due {
		if size := sizeOf(g.files); files == 0 || files+len(g.files) <= mergeFilesMax && bytes+size <= t.cfg.MergeBytes {
			files, bytes = files+len(g.files), bytes+size
			m.groups = append(m.groups, g)
		}
	}
	t.merging = map[string]bool{}
	for _, g := range m.groups {
		for _, f := range g.files {
			t.merging[f.path] = true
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
func (t *table) candidates(ctx context.Context) ([][]candidate, error) {
	s := t.meta.CurrentSnapshot()
	if s == nil || t.meta.Version() < 2 {
		return nil, nil
	}
	if t.spec == nil {
		if err := t.chooseSpec(ctx); err != nil {
			return nil, err
		}
	}
	if id := t.meta.CurrentSchema().ID; id != t.shapesFor {
		t.shapes, t.shapesFor = nil, id // the same columns may have a newer id now
	}
	manifests, err := t.own.manifestsOf(ctx, t.fs, s)
	if err != nil {
		return nil, err
	}
	if err := t.deleted.index.Load(ctx, t.fs, t.meta, manifests); err != nil {
		return nil, err
	}
	lists, large := map[string][]candidate{}, !t.deleted.index.Empty()
	var seen fileCounts
	current := map[listing][]candidate{} // what to keep in t.listed
	for _, m := range manifests {
		if !t.mergeable(m) || seen.small >= smallFilesMax {
			continue
		}
		key := listingOf(m, large && seen.large < smallFilesMax)
		if current[key], err = t.filesOf(ctx, m, key); err != nil {
			return nil, err
		}
		for _, f := range current[key] {
			seen.add(t.isSmall(f.bytes))
			t.deleted.describe(&f)
			if f.deletes.Opaque || t.failed[f.path] >= mergeTriesMax || !t.isSmall(f.bytes) && f.deleted == 0 {
				continue
			}
			if id := t.shape(f.path); id != translate.NoSchema {
				key := fmt.Sprint(id, f.partition)
				lists[key] = append(lists[key], f)
			}
		}
	}
	t.listed, t.small = current, seen.small
	var out [][]candidate
	for _, key := range slices.Sorted(maps.Keys(lists)) {
		out = append(out, lists[key])
	}
	t.deleted.watch(out, t.cfg.Now())
	return out, nil
}

// fileCounts counts small and large files.
type fileCounts struct{ small, large int }

func (c *fileCounts) add(small bool) {
	if small {
		c.small++
	} else {
		c.large++
	}
}

// empty reports whether all files of a manifest were removed from the table.
func empty(m ice.ManifestFile) bool {
	return m.Version() >= 2 && m.DeletedDataFiles() > 0 && m.AddedDataFiles() == 0 && m.ExistingDataFiles() == 0
}

// mergeable reports whether the manifest's files may be merged: those of the partition spec by
// which files are written now.
func (t *table) mergeable(m ice.ManifestFile) bool {
	return m.ManifestContent() == ice.ManifestContentData && int(m.PartitionSpecID()) == t.spec.ID() && !empty(m)
}

func listingOf(m ice.ManifestFile, large bool) listing {
	return listing{path: m.FilePath(), firstRowID: *cmp.Or(m.FirstRowID(), new(int64(-1))), large: large}
}

// filesOf returns the live files of a manifest that a merge can take. A manifest never changes, so
// it is read once.
func (t *table) filesOf(ctx context.Context, m ice.ManifestFile, what listing) ([]candidate, error) {
	if known, ok := t.listed[what]; ok {
		return known, nil
	}
	var files []candidate
	for e, err := range manifestfile.Entries(t.fs.IO(ctx), t.meta, m) {
		if err != nil {
			return nil, fmt.Errorf("read manifest %s: %w", m.FilePath(), err)
		}
		f := e.DataFile()
		if !t.wrote(f.FilePath()) || !what.large && !t.isSmall(f.FileSizeBytes()) || len(files) >= smallFilesMax {
			continue
		}
		one := candidate{path: f.FilePath(), bytes: f.FileSizeBytes(), rows: f.Count(), seq: e.SequenceNum(), values: f.Partition(),
			firstRowID: f.FirstRowID()}
		var key strings.Builder
		for _, id := range slices.Sorted(maps.Keys(one.values)) {
			fmt.Fprintf(&key, " %d=%#v", id, one.values[id])
		}
		one.partition = key.String()
		files = append(files, one)
	}
	return files, nil
}

// isSmall reports whether a file of this size in bytes is still merged with others.
func (t *table) isSmall(bytes int64) bool { return bytes < t.cfg.MergeBytes/2 }

// wrote reports whether a committer wrote the data file, going by its name (translate.Config.Name).
// An engine's files are not merged: they may be encoded in any way, need any amount of memory, or
// lie in another bucket.
func (t *table) wrote(path string) bool { return Wrote(t.meta.Location(), path) }

// Wrote reports whether path has the place and name of a committer's data file, in the table at
// location.
func Wrote(location, path string) bool {
	id, inTable := strings.CutPrefix(path, location+"/data/")
	id, isParquet := strings.CutSuffix(id, ".parquet")
	_, err := hex.DecodeString(id)
	return inTable && isParquet && err == nil && len(id) == len(name(func() uint64 { return 0 }))
}

// shape returns which columns a file has, as far as that is known. New files have those of the
// table's schema.
func (t *table) shape(path string) int {
	if id, ok := t.shapes[path]; ok {
		return id
	}
	return t.meta.CurrentSchema().ID
}

// choose returns the files of one table partition to merge next, the oldest first, and none if a
// merge would not be worth it yet.
func (t *table) choose(files []candidate) []candidate {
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
		if len(chosen) >= t.cfg.MergeFiles || full && len(chosen) > 1 {
			return chosen
		}
	}
	if t.meta.LastSequenceNumber()-newest < quietCommits {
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
func (t *table) class(bytes int64) int {
	k := 0
	for limit := t.cfg.MergeBytes / 2 / int64(t.cfg.MergeFiles); k < mergeClasses-1 && bytes < limit; k++ {
		limit /= int64(t.cfg.MergeFiles)
	}
	return k
}

// upTo returns the oldest files that make one file of the wanted size, and at least one of them.
// full: one more would be too much.
func (t *table) upTo(files []candidate) (chosen []candidate, full bool) {
	files = slices.Clone(files)
	slices.SortFunc(files, func(a, b candidate) int { return cmp.Or(cmp.Compare(a.seq, b.seq), cmp.Compare(a.path, b.path)) })
	sum := int64(0)
	for i, f := range files {
		if sum += f.bytes; i > 0 && sum > t.cfg.MergeBytes || i == groupFilesMax {
			return files[:i], true
		}
	}
	return files, false
}

// group returns the group of files. All that Write needs is copied, because rounds go on meanwhile.
func (t *table) group(files []candidate) *group {
	g := &group{config: t.cfg.Translate}
	g.request = translate.MergeRequest{Schemas: slices.Clone(t.meta.Schemas()), Spec: *t.spec, Partition: files[0].values, Location: t.meta.Location()}
	live := 0.0
	for _, f := range files {
		live += float64(f.bytes) * (1 - float64(f.deleted)/float64(max(f.rows, 1)))
	}
	// The merged file can be smaller than its sources together, so leave a margin of a third.
	g.request.Final = !t.isSmall(int64(live) * 2 / 3)
	g.setFiles(files)
	location := name(t.cfg.Random)
	g.config.FS, g.config.Log, g.config.Name = t.fs, t.cfg.Log, func() string { return location }
	return g
}

// setFiles sets the files of the group and of its request.
func (g *group) setFiles(files []candidate) {
	g.files, g.request.Files = files, nil
	for _, f := range files {
		one := translate.MergeFile{Path: f.path, Bytes: f.bytes, Rows: f.rows, Deleted: f.dropped}
		if f.firstRowID != nil {
			one.Lineage = &translate.Lineage{FirstRowID: *f.firstRowID, Sequence: f.seq}
		}
		g.request.Files = append(g.request.Files, one)
	}
}

// travels reports whether another broker can merge the group. A Task has no deletes and no row ids.
func (g *group) travels() bool {
	return !slices.ContainsFunc(g.files, func(f candidate) bool { return f.deletes.Files > 0 || f.firstRowID != nil })
}

// Write writes the merged files. It may run at the same time as the committer's rounds. pace is
// called after each row group and may wait.
func (m *Merge) Write(ctx context.Context, pace func(context.Context) error) error {
	m.began = m.table.cfg.Now()
	if err := m.readDeletes(ctx); err != nil {
		return fmt.Errorf("merge small files of table %s: %w", m.table.ident, err)
	}
	for i, g := range m.groups {
		if i > 0 && m.table.cfg.Now().Sub(m.began) > mergeWriteMax {
			break
		}
		if g.assigned != nil {
			err := m.writeElsewhere(ctx, g)
			if err == nil {
				continue
			}
			m.table.cfg.Log.Info("a broker failed to merge files; the table's owner does it",
				"table", m.table.ident.String(), "broker", g.assigned.Node, "err", err)
		}
		g.request.Pace = pace
		var err error
		if g.merged, err = translate.MergeFiles(ctx, g.config, g.request); err != nil {
			return fmt.Errorf("merge small files of table %s: %w", m.table.ident, err)
		}
	}
	return nil
}

// sources returns the files that a written merge replaces.
func (m *Merge) sources() (files []candidate) {
	for _, g := range m.groups {
		files = append(files, g.sources()...)
	}
	return files
}

// sources returns the files whose rows the group's new file has. Files that turned out to have
// other columns than the rest are not among them.
func (g *group) sources() []candidate {
	return slices.DeleteFunc(slices.Clone(g.files), func(f candidate) bool { return !slices.Contains(g.merged.Sources, f.path) })
}

// results returns the new files of a written merge.
func (m *Merge) results() (files []ice.DataFile) {
	for _, g := range m.groups {
		if g.merged.File != nil {
			files = append(files, g.merged.File)
		}
	}
	return files
}

// learn notes which columns the files of a merge have, so that the next plan does not mix them
// again. It also notes how many of their rows are deleted.
func (t *table) learn(m *Merge) {
	if t.shapes == nil {
		t.shapes = map[string]int{}
	}
	live := map[string]bool{} // files that are gone need no note
	for _, files := range t.listed {
		for _, f := range files {
			live[f.path] = true
		}
	}
	maps.DeleteFunc(t.shapes, func(path string, _ int) bool { return !live[path] })
	maps.DeleteFunc(t.failed, func(path string, _ int) bool { return !live[path] })
	for _, g := range m.groups {
		maps.Copy(t.shapes, g.merged.Schemas)
	}
	if t.deleted.counted == nil {
		t.deleted.counted = map[string]rowCount{}
	}
	maps.DeleteFunc(t.deleted.counted, func(path string, _ rowCount) bool { return !live[path] })
	maps.Copy(t.deleted.counted, m.counted)
}

// giveUp counts a merge that has failed, so that one unreadable file does not keep the others from
// being merged.
func (m *Merge) giveUp(err error) {
	var paths []string
	if unreadable := (*translate.UnreadableError)(nil); errors.As(err, &unreadable) {
		paths = []string{unreadable.Path}
	} else if unread := (*unreadDeletesError)(nil); errors.As(err, &unread) {
		paths = unread.paths
	}
	if m.table.failed == nil {
		m.table.failed = map[string]int{}
	}
	for _, path := range paths {
		m.table.failed[path]++
	}
}

// unpaced merges as fast as possible.
func unpaced(ctx context.Context) error { return ctx.Err() }

// MergeSmallFiles merges until there are no more files to merge, and returns how many files it
// replaced.
func (c *Committer) MergeSmallFiles(ctx context.Context) (replaced int, err error) {
	for {
		m, err := c.PlanMerge(ctx)
		if err != nil || m == nil {
			return replaced, err
		}
		if err := m.Write(ctx, unpaced); err != nil {
			m.giveUp(err)
			return replaced, err
		}
		if err := c.CommitMerge(ctx, m); err != nil {
			return replaced, err
		}
		replaced += len(m.sources())
	}
}
