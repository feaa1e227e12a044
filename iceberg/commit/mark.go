package commit

import (
	"context"
	"maps"
	"slices"

	ice "github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/deletes"
	"tidewater/iceberg/scan"
)

// marked is a data file of which a snapshot deletes rows.
type marked struct {
	part *scan.Part
	// positions has all its deleted rows, also those of earlier snapshots.
	positions *dv.RoaringPositionBitmap
}

// mark deletes rows without writing their data files again. It writes the delete files, and returns
// the manifests with them. The marks must be of the snapshot that has these manifests.
func (x *deleteChange) mark(ctx context.Context, fs tablefs.FS, manifests []ice.ManifestFile, marks []marked) (_ []ice.ManifestFile, err error) {
	old := scan.Leaving{Unneeded: map[scan.DeleteID]bool{}, Manifests: map[string]bool{}}
	emptied, listing := map[string]bool{}, map[string]bool{}
	var rows []deletes.Rows
	for _, m := range marks {
		// The new delete file has all positions, so it replaces those that are for this data file alone.
		for id, manifest := range m.part.OwnDeletes() {
			old.Unneeded[id], old.Manifests[manifest] = true, true
		}
		// A data file without a live row leaves the table. But a merge is dropped if it loses a source,
		// and with keys that change often, no merge would ever succeed.
		switch path := m.part.FilePath(); {
		case m.positions.Cardinality() == m.part.Count() && !x.t.merging[path]:
			emptied[path], listing[m.part.Manifest()] = true, true
		case x.partitionOf != nil:
			rows = append(rows, deletes.Rows{File: misplaced{x.partitionOf, path}, Positions: m.positions})
		default:
			rows = append(rows, deletes.Rows{File: m.part, Positions: m.positions})
		}
	}
	foldDeletes(manifests, old.Manifests)
	w := deletes.Writer{FS: fs, Table: x.t.meta, Name: func() string { return name(x.t.cfg.Random) }}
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
		after, removed, err := entriesAfter(io, x.t.meta, x.snapshot, m, func(f ice.DataFile) bool { return emptied[f.FilePath()] })
		if err != nil {
			return nil, err
		}
		entries, x.emptied = append(entries, after...), append(x.emptied, removed...)
	}
	if len(x.emptied) != len(emptied) && !x.t.cfg.Faults.KeepPositions {
		return nil, ErrChanged // a manifest was overwritten, or lists a file twice
	}
	written, err := listEntries(ctx, x.t, x.snapshot, entries)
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

// misplaced is a data file in the table partition of another one.
type misplaced struct {
	ice.DataFile
	path string
}

func (m misplaced) FilePath() string { return m.path }

// deletedOf returns the positions that are deleted in data files, by path. Rows that only an
// equality delete removes are not among them.
func deletedOf(ctx context.Context, from *scan.Table, parts []*scan.Part) (map[string]*scan.Positions, error) {
	var all []*scan.Deletes
	for _, part := range parts {
		all = append(all, part.PositionDeletes())
	}
	return readPositions(ctx, from, all)
}

// marks returns the files that have rows to leave out, with the positions of these rows.
func (r *rewriter) marks(ctx context.Context, parts []*scan.Part) ([]marked, error) {
	deleted, err := deletedOf(ctx, r.from, parts)
	if err != nil {
		return nil, err
	}
	byPath := map[string]marked{}
	for _, part := range parts {
		// The positions tell what a file has, so it must be the table's own.
		if _, err := ownKey(ctx, r.from, part.FilePath()); err != nil {
			return nil, err
		}
		positions := deleted[part.FilePath()].Bitmap
		err := r.from.PartPositions(ctx, part, func(position int64, partition int32, offset int64) error {
			if !r.keeps(partition, offset) && !positions.Contains(uint64(position)) {
				positions.Set(uint64(position))
				byPath[part.FilePath()] = marked{part, positions}
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	var marks []marked
	for _, path := range slices.Sorted(maps.Keys(byPath)) {
		marks = append(marks, byPath[path])
	}
	return marks, nil
}
