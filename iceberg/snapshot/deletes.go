package snapshot

import (
	"context"
	"maps"
	"slices"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/internal/deletes"
	"tidewater/iceberg/scan"
	"tidewater/internal/limit/turns"
	"tidewater/internal/tablefile"
)

// FileDeletes is a data file of which a snapshot deletes rows.
type FileDeletes struct {
	Part *scan.Part
	// Positions has all its deleted rows, also those of earlier snapshots. Nil removes the file.
	Positions *dv.RoaringPositionBitmap
}

// deleteChange is what a snapshot changes about the delete files of a table.
type deleteChange struct {
	t              *Table
	snapshot       int64
	added, removed []ice.DataFile
	// emptied are the data files that leave the table, because all their rows are deleted.
	emptied []ice.DataFile
	// partitionOf is set by Faults.DeleteInNewPartition.
	partitionOf ice.DataFile
}

// mark deletes rows without writing their data files again. It writes the delete files, and returns
// the manifests with them. The marks must be of the snapshot that has these manifests.
func (x *deleteChange) mark(ctx context.Context, fs tablefs.FS, manifests []ice.ManifestFile, marks []FileDeletes) (_ []ice.ManifestFile, err error) {
	old := scan.RemovalEffect{Unneeded: map[scan.DeleteID]bool{}, Manifests: map[string]bool{}}
	emptied, listing := map[string]bool{}, map[string]bool{}
	var rows []deletes.Rows
	for _, m := range marks {
		// The new delete file has all positions, so it replaces those that are for this data file alone.
		for id, manifest := range m.Part.OwnDeletes() {
			old.Unneeded[id], old.Manifests[manifest] = true, true
		}
		// A data file without a live row leaves the table. But a merge is dropped if it loses a source,
		// and with keys that change often, no merge would ever succeed.
		switch path := m.Part.FilePath(); {
		case m.Positions == nil, m.Positions.Cardinality() == m.Part.Count() && !x.t.Pinned[path]:
			emptied[path], listing[m.Part.Manifest()] = true, true
		case x.partitionOf != nil:
			rows = append(rows, deletes.Rows{File: misplacedFile{x.partitionOf, path}, Positions: m.Positions})
		default:
			rows = append(rows, deletes.Rows{File: m.Part, Positions: m.Positions})
		}
	}
	foldDeletes(manifests, old.Manifests)
	w := deletes.Writer{FS: fs, Table: x.t.Meta, Name: x.t.Config.NewName}
	if x.added, err = w.Write(ctx, rows); err != nil {
		return nil, err
	}
	var kept []ice.ManifestFile
	var entries []ice.ManifestEntry
	io := fs.IO(ctx) // one limit for all entries that are kept
	for _, m := range manifests {
		if !listing[m.FilePath()] {
			kept = append(kept, m)
			continue
		}
		after, removed, err := EntriesAfter(io, x.t.Meta, x.snapshot, m, func(f ice.DataFile) bool { return emptied[f.FilePath()] })
		if err != nil {
			return nil, err
		}
		entries, x.emptied = append(entries, after...), append(x.emptied, removed...)
	}
	if len(x.emptied) != len(emptied) && !x.t.Config.Faults.KeepPositions {
		return nil, ErrChanged // a manifest was overwritten, or lists a file twice
	}
	written, err := x.t.WriteManifests(ctx, x.snapshot, entries)
	if err != nil {
		return nil, err
	}
	return x.list(ctx, fs, append(written, kept...), old)
}

// foldDeletes adds the small manifests of delete files to those that are written again, once there
// are many. A commit that replaces no delete file would otherwise add a manifest for good.
func foldDeletes(manifests []ice.ManifestFile, again map[string]bool) {
	small := slices.DeleteFunc(slices.Clone(manifests), func(m ice.ManifestFile) bool {
		return m.ManifestContent() == ice.ManifestContentData || int64(m.AddedDataFiles())+int64(m.ExistingDataFiles()) >= mergedFilesMax
	})
	if len(small) >= manifestTier {
		for _, m := range small {
			again[m.FilePath()] = true
		}
	}
}

// misplacedFile is a data file in the table partition of another one.
type misplacedFile struct {
	ice.DataFile
	path string
}

func (m misplacedFile) FilePath() string { return m.path }

// DeletedPositions returns the positions that are deleted in data files, by path. Rows that only an
// equality delete removes are not among them.
func DeletedPositions(ctx context.Context, from *scan.Table, parts []*scan.Part) (map[string]*scan.Positions, error) {
	var all []*scan.Deletes
	for _, part := range parts {
		all = append(all, part.PositionDeletes())
	}
	return ReadPositions(ctx, from, all)
}

// marks returns the files that have rows to leave out, with the positions of these rows.
func (r *Rewriter) marks(ctx context.Context, parts []*scan.Part) ([]FileDeletes, error) {
	deleted, err := DeletedPositions(ctx, r.From, parts)
	if err != nil {
		return nil, err
	}
	byPath, rows := map[string]FileDeletes{}, int64(0)
	for _, part := range parts {
		// The positions tell what a file has, so it must be the table's own.
		if _, err := r.From.OwnKey(ctx, part.FilePath()); err != nil {
			return nil, err
		}
		rows += min(max(part.Count(), 0), tablefile.RowsMax)
		if err := turns.Keep(ctx, BitmapBytes(rows, rows)); err != nil {
			return nil, err
		}
		positions := deleted[part.FilePath()].Bitmap
		err := r.From.PartPositions(ctx, part, func(position int64, partition int32, offset int64) error {
			if !r.Keeps(partition, offset) && !positions.Contains(uint64(position)) {
				positions.Set(uint64(position))
				byPath[part.FilePath()] = FileDeletes{Part: part, Positions: positions}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	var marks []FileDeletes
	for _, path := range slices.Sorted(maps.Keys(byPath)) {
		marks = append(marks, byPath[path])
	}
	return marks, nil
}

// summarize adds the deletes of an attempt to the summary of an append.
func (x *deleteChange) summarize(s *icetable.Summary) {
	if len(x.added)+len(x.emptied) == 0 {
		return
	}
	// An engine that rewrites files looks for new deletes only in snapshots that are no appends. It
	// would otherwise bring the deleted rows back.
	if !x.t.Config.Faults.DeleteAsAppend {
		s.Operation = icetable.OpOverwrite
	}
	CountRemoved(s, TotalsOf(x.emptied))
	deletes.Count(s.Properties, x.added, x.removed)
}

// list returns the manifests with the added delete files, and with the unneeded ones as deleted.
// Each DELETE statement has its own manifest, so those that change are put together.
func (x *deleteChange) list(ctx context.Context, fs tablefs.FS, manifests []ice.ManifestFile, l scan.RemovalEffect) (out []ice.ManifestFile, _ error) {
	entries, io := AddedEntries(x.snapshot, x.added), fs.IO(ctx) // one limit for all entries that are kept
	for _, m := range manifests {
		if !l.Manifests[m.FilePath()] {
			out = append(out, m)
			continue
		}
		kept, removed, err := EntriesAfter(io, x.t.Meta, x.snapshot, m, func(f ice.DataFile) bool { return l.Unneeded[scan.IDOf(f)] })
		if err != nil {
			return nil, err
		}
		// A manifest in another folder is this table's only if it lists a file of this table.
		if !x.t.inside(m.FilePath()) && !slices.ContainsFunc(removed, func(f ice.DataFile) bool { return x.t.inside(f.FilePath()) }) {
			out = append(out, m)
			continue
		}
		entries, x.removed = append(entries, kept...), append(x.removed, removed...)
	}
	written, err := x.t.WriteManifests(ctx, x.snapshot, entries)
	return append(written, out...), err
}

// UnreadDeletesError says for which data files the delete files could not be used.
type UnreadDeletesError struct {
	Paths []string
	Err   error
}

func (e *UnreadDeletesError) Error() string { return e.Err.Error() }

func (e *UnreadDeletesError) Unwrap() error { return e.Err }

// ReadPositions returns the deleted rows of data files, by path.
func ReadPositions(ctx context.Context, from *scan.Table, files []*scan.Deletes) (map[string]*scan.Positions, error) {
	// The rows that a delete file removes tell what that file has, so it must be the table's own.
	all := from.Positions(ctx, files, func(location string) error {
		_, err := from.OwnKey(ctx, location)
		return err
	})
	var unread UnreadDeletesError
	for _, f := range files {
		if err := all[f.Path].Err; err != nil && Passing(ctx, err) {
			return nil, err
		} else if err != nil {
			unread.Paths, unread.Err = append(unread.Paths, f.Path), err
		}
	}
	if unread.Err != nil {
		return nil, &unread
	}
	return all, nil
}

// ReplaceDeletes writes the delete files with which snapshot id deletes rows. It returns the
// manifests with these files and without those that old names as unneeded, and counts both in
// summary.
func (t *Table) ReplaceDeletes(ctx context.Context, fs tablefs.FS, id int64, summary *icetable.Summary,
	manifests []ice.ManifestFile, rows []deletes.Rows, old scan.RemovalEffect,
) (_ []ice.ManifestFile, err error) {
	x, w := deleteChange{t: t, snapshot: id}, deletes.Writer{FS: t.Config.FS, Table: t.Meta, Name: t.Config.NewName}
	if x.added, err = w.Write(ctx, rows); err != nil {
		return nil, err
	}
	manifests, err = x.list(ctx, fs, manifests, old)
	deletes.Count(summary.Properties, x.added, x.removed)
	return manifests, err
}
