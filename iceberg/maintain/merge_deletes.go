package maintain

import (
	"context"
	"maps"
	"slices"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/apache/iceberg-go/table/dv"

	"tidewater/iceberg/internal/deletes"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/limit/turns"
)

// Engines delete single rows with delete files, which readers apply to data files. A merged file
// has a new path and a new sequence number, so no delete file applies to it. Deleted rows must not
// come back, whenever the delete came:
//
//	before the plan    Write leaves the rows out of the merged file
//	after the plan     the commit adds a delete file with the rows' positions in the merged file
//
// Each attempt to commit compares the deletes again. The commit also removes the delete files that
// no data file needs any more. A file to which an equality delete may apply is not merged.

const (
	// A file of any size is written again if thinPercent of its rows have been deleted for thinDelay.
	// An engine's statement fails if its file is replaced meanwhile, and statements often come in a
	// row.
	thinPercent = 30
	thinDelay   = 5 * time.Minute
	// laterDeletesMax bounds the positions that the commit of a merge writes, since rounds wait for
	// it. With more the merge is dropped, and the next one leaves these rows out.
	laterDeletesMax = 4 << 20
)

// deletedRows is what the plans of merges know about the deleted rows of a table.
type deletedRows struct {
	index deletes.Index
	// counted has the data files whose delete files were read, by path. Manifests do not say how the
	// rows of a delete file are spread over several data files.
	counted map[pathHash]rowCount
	// thinSince has, for each file of the last plan that had thinPercent deleted, when a plan first
	// found that. waiting: one of them was not due yet.
	thinSince map[pathHash]time.Time
	waiting   bool
}

// rowCount is the number of a data file's rows that the delete files up to sequence number seq
// remove.
type rowCount struct{ rows, seq int64 }

// describe sets what may be deleted of a file.
func (d *deletedRows) describe(f *candidate) {
	f.deletes = d.index.Estimate(f.path, f.seq)
	f.deleted = f.deletes.Rows
	if known, ok := d.counted[hashOf(f.path)]; ok && known.seq == f.deletes.Newest {
		f.deleted = known.rows
	} else if ok {
		f.deleted = min(f.deleted, known.rows+d.index.Estimate(f.path, known.seq+1).Rows)
	}
	f.deleted = min(f.deleted, f.rows)
}

// watch notes which files of a plan are thin at a time. Those beyond one merge wait until earlier
// ones are gone.
func (d *deletedRows) watch(lists [][]candidate, now time.Time) {
	before := d.thinSince
	d.thinSince, d.waiting = map[pathHash]time.Time{}, false
	for _, files := range lists {
		for _, f := range files {
			if !f.thin(thinPercent) || len(d.thinSince) == mergeFilesMax {
				continue
			}
			since, known := before[hashOf(f.path)]
			if !known {
				since = now
			}
			d.thinSince[hashOf(f.path)], d.waiting = since, d.waiting || now.Sub(since) < thinDelay
		}
	}
}

// thin reports whether a file has deleted rows, and these are at least percent of all.
func (f candidate) thin(percent int64) bool {
	return f.deleted > 0 && float64(f.deleted)*100 >= float64(f.rows)*float64(percent)
}

// blame returns err as a fault of the deletes of some data files, unless it passes or says already
// which files it concerns.
func blame(ctx context.Context, err error, paths map[string]bool) error {
	if _, named := err.(*snapshot.UnreadDeletesError); err == nil || named || err == ErrStale || snapshot.Passing(ctx, err) {
		return err
	}
	return &snapshot.UnreadDeletesError{Paths: slices.Sorted(maps.Keys(paths)), Err: err}
}

// readDeletes finds the rows that the merged files leave out: those that were deleted in the
// snapshot of the plan.
func (m *Merge) readDeletes(ctx context.Context) error {
	paths := map[string]bool{}
	for _, g := range m.groups {
		for _, f := range g.files {
			if f.deletes.Files > 0 {
				paths[f.path] = true
			}
		}
	}
	if len(paths) == 0 {
		return nil
	}
	defer turns.JobOf(ctx).Step()()
	planned, err := m.from.Leaving(ctx, paths)
	if err != nil {
		return blame(ctx, err, paths)
	}
	var files []*scan.Deletes
	for _, path := range slices.Sorted(maps.Keys(planned.Deletes)) {
		files = append(files, planned.Deletes[path])
	}
	positions, err := snapshot.ReadPositions(ctx, m.from, files)
	if err != nil {
		return err
	}
	if !m.Hold(m.positionsBytes(planned.Deletes, positions), false) {
		return ErrManyMerges
	}
	m.applied, m.counted = map[string]uint64{}, map[pathHash]rowCount{}
	for _, g := range m.groups {
		for i := range g.files {
			f := &g.files[i]
			if f.deleted = 0; positions[f.path] != nil && !positions[f.path].Bitmap.IsEmpty() {
				f.dropped, f.deleted = positions[f.path].Bitmap, positions[f.path].Bitmap.Cardinality()
			}
			if paths[f.path] {
				m.applied[f.path] = planned.Deletes[f.path].Fingerprint()
				m.counted[hashOf(f.path)] = rowCount{f.deleted, f.deletes.Newest}
			}
		}
		// The plan had only an upper bound.
		if g.forDeletes {
			g.setFiles(slices.DeleteFunc(g.files, func(f candidate) bool { return !f.thin(m.thinPercent) }))
		} else {
			g.setFiles(g.files)
		}
	}
	return nil
}

// carryOver writes the delete files for the rows that were deleted since the plan of a merge. It
// returns the table's manifests with these files, and without those that the sources leave
// unneeded. The error is ErrStale if the merged files cannot be made to fit.
func (t *mergePlanner) carryOver(ctx context.Context, m *Merge, summary *icetable.Summary, manifests []ice.ManifestFile) ([]ice.ManifestFile, error) {
	from, paths := scan.At(m.from.FS(), t.Ident, t.Meta), map[string]bool{}
	for _, f := range m.sources() {
		paths[f.path] = true
	}
	now, err := from.Leaving(ctx, paths)
	if err != nil {
		return nil, err
	}
	var changed []*scan.Deletes
	for _, f := range m.sources() {
		if d := now.Deletes[f.path]; d != nil && d.Fingerprint() != m.applied[f.path] {
			changed = append(changed, d)
		}
	}
	positions, err := snapshot.ReadPositions(ctx, from, changed)
	if err != nil {
		return nil, err
	}
	var later []deletes.Rows
	count := int64(0)
	for _, g := range m.groups {
		rows, start := deletes.Rows{File: g.merged.File, Positions: dv.NewRoaringPositionBitmap()}, int64(0)
		// The merged file has the rows of its sources in their order.
		for _, f := range g.sources() {
			if p := positions[f.path]; p != nil && !deletes.Shift(rows.Positions, f.dropped, p.Bitmap, start) {
				return nil, ErrStale
			}
			if now.Deletes[f.path] == nil && f.dropped != nil {
				return nil, ErrStale // all its deletes were rolled back
			}
			start += f.rows - f.deleted
		}
		if count += rows.Positions.Cardinality(); count > laterDeletesMax {
			return nil, ErrStale
		}
		if !rows.Positions.IsEmpty() {
			later = append(later, rows)
		}
	}
	return t.ReplaceDeletes(ctx, from.FS(), m.snapshot, summary, manifests, later, now)
}
