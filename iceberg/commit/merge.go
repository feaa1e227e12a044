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
	"github.com/google/uuid"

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
//	        larger files are never merged again
//
// A merge that is dropped, for whatever reason, leaves an orphan. The next plan starts from the
// table's state.

const (
	// smallFilesMax bounds how many small files a plan looks at. A table that was written without
	// merges can have millions; the newest are merged first.
	smallFilesMax = 20_000
	// groupFilesMax bounds the files that become one, mergeFilesMax those of all groups of a merge, and
	// mergeClasses the size classes.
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
	// quietFiles and more, if none is larger than quietRatio times the others together. So what is left
	// of it is few files, and a late record does not rewrite a large one.
	quietCommits = 500
	quietFiles   = 4
	quietRatio   = 4
)

// smallFile is a live data file that is small enough to be merged.
type smallFile struct {
	path             string
	bytes, rows, seq int64
	partition        string // files with the same text can be merged
	values           map[int]any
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
	began    time.Time // when Write was called
	// wait runs a function that waits for another broker.
	wait func(func())
}

// group is small files of one table partition that become one file.
type group struct {
	files    []smallFile
	request  translate.MergeRequest
	config   translate.Config
	merged   translate.Merged // set by Write
	assigned *Assignment      // nil if this broker merges the files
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
		if m, err := c.planMerge(ctx, tables, o.choose); m != nil || err != nil {
			return m, err
		}
		o.end(nil)
	}
	tables = slices.DeleteFunc(tables, func(t *table) bool { return !c.mayMerge(t) })
	m, err := c.planMerge(ctx, tables, (*table).choose)
	for _, t := range tables {
		if err != nil || m != nil && m.table == t {
			break
		}
		t.settled, t.added = true, 0
	}
	return m, err
}

// mayMerge returns false if nothing was due at a table's last plan, and few files came since.
func (c *Committer) mayMerge(t *table) bool {
	return !c.cfg.Topic.KeepFiles && (!t.settled || t.added >= t.cfg.MergeFiles)
}

// chooser returns the files of one table partition to merge next, or none.
type chooser func(t *table, files []smallFile) []smallFile

// planMerge returns a merge for the first of the tables in which choose finds files.
func (c *Committer) planMerge(ctx context.Context, tables []*table, choose chooser) (*Merge, error) {
	for _, t := range tables {
		m, err := t.planMerge(ctx, choose)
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
func (t *table) planMerge(ctx context.Context, choose chooser) (*Merge, error) {
	candidates, err := t.candidates(ctx)
	if err != nil {
		return nil, err
	}
	var due [][]smallFile
	for _, files := range candidates {
		if chosen := choose(t, files); len(chosen) > 0 {
			due = append(due, chosen)
		}
	}
	if len(due) == 0 {
		return nil, nil
	}
	// The table partitions with the most files come first, so that none waits for ever.
	slices.SortStableFunc(due, func(a, b []smallFile) int { return cmp.Compare(len(b), len(a)) })
	m := &Merge{table: t, uuid: t.meta.TableUUID(), snapshot: int64(t.cfg.Random() >> 1), spec: *t.spec, wait: waitInPlace}
	// A merge is no more work than one large file, so that other tables get their turn. The first
	// group always fits.
	files, bytes := 0, int64(0)
	for _, chosen := range due {
		if size := sizeOf(chosen); files+len(chosen) <= mergeFilesMax && bytes+size <= t.cfg.MergeBytes {
			files, bytes = files+len(chosen), bytes+size
			m.groups = append(m.groups, t.group(chosen))
		}
	}
	return m, nil
}

// sizeOf returns the size of files in bytes.
func sizeOf(files []smallFile) (n int64) {
	for _, f := range files {
		n += f.bytes
	}
	return n
}

// candidates returns the small files that may be merged. Each list has the files of one table
// partition that have the same columns.
func (t *table) candidates(ctx context.Context) ([][]smallFile, error) {
	s := t.meta.CurrentSnapshot()
	// From format version 3 on rows have ids, which a merged file would have to keep.
	if s == nil || t.meta.Version() != 2 {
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
	deletes, err := t.deleteFiles(ctx, manifests)
	if err != nil {
		return nil, err
	}
	lists := map[string][]smallFile{}
	seen := 0
	current := map[string][]smallFile{} // what to keep in t.small
	for _, m := range manifests {
		if !t.mergeable(m) || seen >= smallFilesMax {
			continue
		}
		small, err := t.smallFiles(ctx, m)
		if err != nil {
			return nil, err
		}
		current[m.FilePath()] = small
		seen += len(small)
		for _, f := range small {
			// The file may have rows that an engine deleted. They must not come back.
			if deletes.apply(f.path, f.seq) || t.failed[f.path] >= mergeTriesMax {
				continue
			}
			if id := t.shape(f.path); id != translate.NoSchema {
				key := fmt.Sprint(id, f.partition)
				lists[key] = append(lists[key], f)
			}
		}
	}
	t.small = current
	var out [][]smallFile
	for _, key := range slices.Sorted(maps.Keys(lists)) {
		out = append(out, lists[key])
	}
	return out, nil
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

// smallFiles returns the live files of a manifest that are small enough to be merged. A manifest
// never changes, so it is read once.
func (t *table) smallFiles(ctx context.Context, m ice.ManifestFile) ([]smallFile, error) {
	if known, ok := t.small[m.FilePath()]; ok {
		return known, nil
	}
	small := []smallFile{}
	for e, err := range m.Entries(t.fs.IO(ctx), true) {
		if err != nil {
			return nil, fmt.Errorf("read manifest %s: %w", m.FilePath(), err)
		}
		f := e.DataFile()
		if !t.wrote(f.FilePath()) || !t.isSmall(f.FileSizeBytes()) || len(small) >= smallFilesMax {
			continue
		}
		one := smallFile{path: f.FilePath(), bytes: f.FileSizeBytes(), rows: f.Count(), seq: e.SequenceNum(), values: f.Partition()}
		var key strings.Builder
		for _, id := range slices.Sorted(maps.Keys(one.values)) {
			fmt.Fprintf(&key, " %d=%#v", id, one.values[id])
		}
		one.partition = key.String()
		small = append(small, one)
	}
	return small, nil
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
func (t *table) choose(files []smallFile) []smallFile {
	var classes [mergeClasses][]smallFile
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
	slices.SortFunc(files, func(a, b smallFile) int { return cmp.Or(cmp.Compare(a.bytes, b.bytes), cmp.Compare(a.path, b.path)) })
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

// upTo returns the oldest files that make one file of the wanted size. full: one more would be too
// much.
func (t *table) upTo(files []smallFile) (chosen []smallFile, full bool) {
	files = slices.Clone(files)
	slices.SortFunc(files, func(a, b smallFile) int { return cmp.Or(cmp.Compare(a.seq, b.seq), cmp.Compare(a.path, b.path)) })
	sum := int64(0)
	for i, f := range files {
		if sum += f.bytes; sum > t.cfg.MergeBytes || i == groupFilesMax {
			return files[:i], true
		}
	}
	return files, false
}

// group returns the group of files. All that Write needs is copied, because rounds go on meanwhile.
func (t *table) group(files []smallFile) *group {
	g := &group{files: files, config: t.cfg.Translate}
	g.request = translate.MergeRequest{Schemas: slices.Clone(t.meta.Schemas()), Spec: *t.spec, Partition: files[0].values, Location: t.meta.Location()}
	// The merged file can be smaller than its sources together, so leave a margin of a third.
	g.request.Final = !t.isSmall(sizeOf(files) * 2 / 3)
	for _, f := range files {
		g.request.Files = append(g.request.Files, translate.MergeFile{Path: f.path, Bytes: f.bytes, Rows: f.rows})
	}
	location := name(t.cfg.Random)
	g.config.FS, g.config.Log, g.config.Name = t.fs, t.cfg.Log, func() string { return location }
	return g
}

// Write writes the merged files. It may run at the same time as the committer's rounds. pace is
// called after each row group and may wait.
func (m *Merge) Write(ctx context.Context, pace func(context.Context) error) error {
	m.began = m.table.cfg.Now()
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
func (m *Merge) sources() (files []smallFile) {
	for _, g := range m.groups {
		files = append(files, g.sources()...)
	}
	return files
}

// sources returns the files whose rows the group's new file has. Files that turned out to have
// other columns than the rest are not among them.
func (g *group) sources() []smallFile {
	return slices.DeleteFunc(slices.Clone(g.files), func(f smallFile) bool { return !slices.Contains(g.merged.Sources, f.path) })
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
// again. Only files that have others than the table are worth it.
func (t *table) learn(m *Merge) {
	if t.shapes == nil {
		t.shapes = map[string]int{}
	}
	live := map[string]bool{} // files that are gone need no note
	for _, small := range t.small {
		for _, f := range small {
			live[f.path] = true
		}
	}
	maps.DeleteFunc(t.shapes, func(path string, _ int) bool { return !live[path] })
	maps.DeleteFunc(t.failed, func(path string, _ int) bool { return !live[path] })
	for _, g := range m.groups {
		maps.Copy(t.shapes, g.merged.Schemas)
	}
}

// giveUp counts a merge that could not be written, so that one unreadable file does not keep the
// others from being merged.
func (m *Merge) giveUp(err error) {
	var unreadable *translate.UnreadableError
	if !errors.As(err, &unreadable) {
		return
	}
	if m.table.failed == nil {
		m.table.failed = map[string]int{}
	}
	m.table.failed[unreadable.Path]++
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
