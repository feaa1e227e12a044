package maintain

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	ice "github.com/apache/iceberg-go"
	"github.com/google/uuid"

	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
)

// Every commit adds a small data file, and engines get slow with many of them. So the committer
// also merges small files into larger ones:
//
//	PlanMerge    choose groups of files                       a few small reads
//	Write        write the rows of each group into one file   long; commits go on meanwhile
//	CommitMerge  replace the groups by the new files          one short commit (merge_commit.go)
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
//	        larger files are written again only to drop deleted rows (merge_deletes.go)
//
// A merge that is dropped, for whatever reason, leaves an orphan. The next plan starts from the
// table's state.

const (
	// smallFilesMax bounds how many small files a plan looks at. A table that was written without
	// merges can have millions; the newest are merged first. The same limit holds for the large
	// files of a table with deleted rows.
	smallFilesMax = 20_000
	// A file counts once more toward that limit for each usualFileBytes of its memory. It is never
	// merged if the text of its partition values has more than partitionBytesMax.
	usualFileBytes, partitionBytesMax = 1 << 10, 2 << 10
	// groupFilesMax bounds the files that become one, mergeFilesMax those of all groups of a merge,
	// and mergeClasses the size classes.
	groupFilesMax = 256
	mergeFilesMax = 4096
	mergeClasses  = 4
	// mergeTriesMax is how often a file that cannot be read is tried before merges leave it out. A
	// restart of the broker begins again.
	mergeTriesMax = 3
	// Until its commit a merged file looks like an orphan, and JobClean may delete those that are
	// OrphanAgeMin old. So a merge that is older than MergeAgeMax is dropped. On a slow store it ends
	// after mergeWriteMax with the groups that it has written.
	MergeAgeMax   = OrphanAgeMin / 2
	mergeWriteMax = MergeAgeMax / 3
	// A table partition is quiet if none of the last quietCommits commits added a file to it, for
	// example yesterday's partition in a table by day. Its files are then merged in groups of
	// quietFiles and more, if none is larger than quietRatio times the others together. So what is
	// left of it is few files, and a late record does not rewrite a large one.
	quietCommits = 500
	quietFiles   = 4
	quietRatio   = 4
)

// Merges counts what was merged since the committer was created.
type Merges struct {
	// Files were replaced, and had Bytes. Both count dead letters, too.
	Files, Bytes int64
	// Waiting is how many files of the table are small enough to be merged, by the last plan.
	Waiting int64
}

// Merge is a planned merge of small files. Call Write, and then either Failed, or Written and
// Maintainer.CommitMerge.
type Merge struct {
	// MergeFiles does the work of translate.MergeFiles on this broker. The caller sets it before Write.
	MergeFiles func(context.Context, translate.Config, translate.MergeRequest) (translate.Merged, error)
	// Hold reports whether the merge may keep so many more bytes until its end. Those of a cache only
	// save time. The caller may replace it before Write, with a function that is safe for concurrent
	// use. By default it allows everything.
	Hold func(bytes int64, cache bool) bool

	table    *mergePlanner
	uuid     uuid.UUID
	snapshot int64 // the id of the snapshot that replaces the files
	groups   []*mergeGroup
	// from is the table at the plan, in a readCache. large says that the plan looked at large files.
	from  *scan.Table
	large bool
	// thinPercent is that of the plan's policy.
	thinPercent int64
	// applied has the fingerprints of the delete files whose rows Write has left out, and counted the
	// numbers of these rows, by data file.
	applied map[string]uint64
	counted map[pathHash]rowCount
	began   time.Time // when Write was called
	now     func() time.Time
}

// mergeGroup is files of one table partition that become one file.
type mergeGroup struct {
	files   []candidate
	request translate.MergeRequest
	config  translate.Config
	merged  translate.Merged // set by Write
	remote  RemoteMerge      // nil if this broker merges the files
	// forDeletes: the files were chosen for their deleted rows, and not for their size.
	forDeletes bool
}

// setFiles sets the files of the group and of its request.
func (g *mergeGroup) setFiles(files []candidate) {
	g.files, g.request.Files = files, nil
	for _, f := range files {
		one := translate.MergeFile{Path: f.path, Bytes: f.bytes, Rows: f.rows, Deleted: f.dropped}
		if f.firstRowID != nil {
			one.Lineage = &translate.Lineage{FirstRowID: *f.firstRowID, Sequence: f.seq}
		}
		g.request.Files = append(g.request.Files, one)
	}
}

// Table returns the table whose files are merged.
func (m *Merge) Table() *snapshot.Table { return m.table.Table }

// Bytes returns the size of the files that the plan has chosen.
func (m *Merge) Bytes() (n int64) {
	for _, g := range m.groups {
		n += sizeOf(g.files)
	}
	return n
}

// Replaces returns the number of files whose rows Write has merged.
func (m *Merge) Replaces() int { return len(m.sources()) }

// RemoteMerge merges one group of files on another broker, and reports whether it has succeeded.
type RemoteMerge func(context.Context) (_ translate.Merged, ok bool)

// Delegate calls assign for each group whose request can travel: it has no deletes and no row ids.
// Write tries the returned function first, unless it is nil.
func (m *Merge) Delegate(assign func(translate.MergeRequest) RemoteMerge) {
	for _, g := range m.groups {
		if !slices.ContainsFunc(g.files, func(f candidate) bool { return f.deletes.Files > 0 || f.firstRowID != nil }) {
			g.remote = assign(g.request)
		}
	}
}

// Write writes the merged files. It may run at the same time as the table's commits, because it
// uses only the plan's copies and the bucket.
func (m *Merge) Write(ctx context.Context) error {
	m.began = m.now()
	if err := m.readDeletes(ctx); err != nil {
		return fmt.Errorf("merge small files of table %s: %w", m.from.Ident, err)
	}
	for i, g := range m.groups {
		if i > 0 && m.now().Sub(m.began) > mergeWriteMax {
			break
		}
		// If another broker fails, its file is an orphan, and this one merges the group.
		if g.remote != nil {
			if merged, ok := g.remote(ctx); ok {
				g.merged = merged
				continue
			}
		}
		var err error
		if g.merged, err = m.MergeFiles(ctx, g.config, g.request); err != nil {
			return fmt.Errorf("merge small files of table %s: %w", m.from.Ident, err)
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
func (g *mergeGroup) sources() []candidate {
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

// Written ends a Write that has succeeded, whether a commit follows or not. It notes which columns
// the files of a merge have, so that the next plan does not mix them again. It also notes how many
// of their rows are deleted.
func (m *Merge) Written() {
	t := m.table
	t.Pinned = nil
	if t.shapes == nil {
		t.shapes = map[pathHash]int{}
	}
	for _, g := range m.groups {
		for path, id := range g.merged.Schemas { // the order does not matter
			t.shapes[hashOf(path)] = id
		}
	}
	if t.deleted.counted == nil {
		t.deleted.counted = map[pathHash]rowCount{}
	}
	maps.Copy(t.deleted.counted, m.counted)
}

// pruneNotes removes the notes about files that the current plan has not listed.
func (t *mergePlanner) pruneNotes() {
	live := map[pathHash]bool{}
	for _, files := range t.listed {
		for _, f := range files {
			live[hashOf(f.path)] = true
		}
	}
	maps.DeleteFunc(t.shapes, func(path pathHash, _ int) bool { return !live[path] })
	maps.DeleteFunc(t.failed, func(path pathHash, _ int) bool { return !live[path] })
	maps.DeleteFunc(t.deleted.counted, func(path pathHash, _ rowCount) bool { return !live[path] })
}

// Failed counts a merge that has failed, so that one unreadable file does not keep the others from
// being merged.
func (m *Merge) Failed(err error) {
	m.table.Pinned = nil
	var paths []string
	if unreadable := (*translate.UnreadableError)(nil); errors.As(err, &unreadable) {
		paths = []string{unreadable.Path}
	} else if unread := (*snapshot.UnreadDeletesError)(nil); errors.As(err, &unread) {
		paths = unread.Paths
	}
	if m.table.failed == nil {
		m.table.failed = map[pathHash]int{}
	}
	for _, path := range paths {
		m.table.failed[hashOf(path)]++
	}
}
