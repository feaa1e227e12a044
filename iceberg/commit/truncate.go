package commit

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/deletes"
	"tidewater/iceberg/scan"
	"tidewater/internal/objstore"
	"tidewater/internal/record"
)

// A table loses rows in two cases, each time in one commit. If the log has lost records, their rows
// go and the offsets move back (diverged.go). If a restore has aborted transactions, their rows go
// and the offsets stay (aborted.go).
//
// In format version 2 the other rows of a file are copied. From version 3 on rows have ids, which
// must not change. So the files stay, and get deletion vectors (mark.go).

// ErrChanged reports that rows cannot be removed, because of what another writer has done to the
// table.
var ErrChanged = errors.New("another writer has changed the table")

// truncatable reports whether rows can be removed from a table by their offsets.
func truncatable(t *table) bool {
	return t.meta.Version() >= 2 && t.checkAncestry() == nil
}

// goesBack reports whether the table returns to an earlier snapshot instead of losing rows
// (upsert_back.go).
func (t *table) goesBack() bool { return hasUpserts(t.meta) && !t.cfg.Faults.TruncateUpserts }

// losesAborted reports whether the rows of aborted transactions can be removed from a table alone.
func losesAborted(t *table) bool { return truncatable(t) && !t.goesBack() }

// Passing reports whether an error is one of the bucket, the catalog, the log or ctx, and not of
// the table.
func Passing(ctx context.Context, err error) bool {
	return ctx.Err() != nil || tablefs.Passing(err) || undecided(err) || errors.Is(err, ErrMoved) ||
		errors.Is(err, catalog.ErrUnavailable) || errors.Is(err, catalog.ErrDenied) ||
		errors.Is(err, objstore.ErrUnavailable) || errors.Is(err, objstore.ErrDenied) || errors.Is(err, objstore.ErrReadLimit) || errors.Is(err, errLogUnread)
}

// Outage reports whether an error says that the bucket cannot be used now, or that ctx has ended.
// Only such an error fails a restore. Unlike Passing, it does not cover denied access and
// conflicts: these may concern one table alone, and come back with every attempt.
func Outage(ctx context.Context, err error) bool {
	kinds := []error{context.Canceled, context.DeadlineExceeded, catalog.ErrUnavailable, catalog.ErrUnknown, objstore.ErrUnavailable, objstore.ErrReadLimit}
	return ctx.Err() != nil || slices.ContainsFunc(kinds, func(kind error) bool { return errors.Is(err, kind) })
}

// truncate removes the rows from ends on, and moves the offsets back to there.
func (t *table) truncate(ctx context.Context, ends map[int32]record.Offset) error {
	next, cut := t.offsets.clone(), map[int32]record.Offset{}
	for p, end := range ends {
		if m := next.Marks[p]; m.End > end {
			next.Marks[p], cut[p] = m.backTo(end), end
		}
	}
	if len(cut) == 0 {
		return nil
	}
	return t.remove(ctx, &rewriter{ends: cut}, next)
}

// remove commits the table without the rows that w leaves out, and with the offsets next. It
// commits nothing if that changes neither rows nor offsets.
func (t *table) remove(ctx context.Context, w *rewriter, next Offsets) error {
	updates, err := prepareRemoval(ctx, t, w, next, func([]*scan.Part) error { return nil })
	if err != nil || updates == nil {
		return err
	}
	return t.send(ctx, t.requirements(), updates)
}

// prepareRemoval writes the files for remove, and returns the updates to commit, or nil. admit gets
// the data files that have to be read, before any of them is.
func prepareRemoval(ctx context.Context, t *table, w *rewriter, next Offsets, admit func([]*scan.Part) error) ([]icetable.Update, error) {
	r, err := planRemoval(ctx, t, w, admit)
	if err != nil || len(r.files)+len(r.marks) == 0 && maps.Equal(next.Marks, t.offsets.Marks) {
		return nil, err
	}
	manifests, err := r.manifests(ctx)
	if err != nil {
		return nil, err
	}
	next.Seq++
	s, err := t.child(ctx, r.snapshot, 0, r.summary(next), next, manifests)
	if err != nil {
		return nil, err
	}
	var updates []icetable.Update
	if len(w.dropped) > 0 {
		updates = keepHead(t, beforeAbort)
	}
	updates = append(updates, advance(t, s)...)
	return append(updates, icetable.NewSetPropertiesUpdate(ice.Properties{PropertyOffsets: next.String()})), nil
}

// planRemoval finds the rows that w leaves out, and writes the data files without them.
func planRemoval(ctx context.Context, t *table, w *rewriter, admit func([]*scan.Part) error) (*removal, error) {
	if err := t.checkAncestry(); err != nil {
		return nil, err
	}
	if !truncatable(t) {
		return nil, ErrChanged
	}
	r := &removal{t: t, snapshot: int64(t.cfg.Random() >> 1), files: map[string]bool{}}
	r.deletes = deleteChange{t: t, snapshot: r.snapshot}
	w.from, w.into = scan.At(t.fs, t.ident, t.meta), t
	parts, err := partsToRead(ctx, w)
	if err == nil {
		err = admit(parts)
	}
	if err == nil && t.meta.Version() == 2 {
		err = r.copyRows(ctx, w, parts)
	} else if err == nil {
		r.marks, err = w.marks(ctx, parts)
	}
	return r, err
}

// partsToRead returns the data files that may have rows to remove, by their manifests. It refuses a
// table that lists one of them twice.
func partsToRead(ctx context.Context, w *rewriter) (parts []*scan.Part, _ error) {
	all, err := w.from.Parts(ctx)
	if err != nil {
		return nil, err
	}
	for i, part := range all {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		if !w.mayCut(part) {
			continue
		}
		// The files are sorted by path. The other entry may have other bounds, so look at both sides.
		if path := part.FilePath(); i > 0 && all[i-1].FilePath() == path || i+1 < len(all) && all[i+1].FilePath() == path {
			return nil, fmt.Errorf("%w: it lists file %s twice", ErrChanged, path)
		}
		parts = append(parts, part)
	}
	return parts, nil
}

// removal replaces the files that have rows to remove by copies without these rows, or it marks the
// rows as deleted.
type removal struct {
	t              *table
	snapshot       int64
	files          map[string]bool
	added, removed []ice.DataFile
	marks          []marked
	deletes        deleteChange
}

// copyRows finds the files that have rows to remove, and writes their other rows into new files.
func (r *removal) copyRows(ctx context.Context, w *rewriter, parts []*scan.Part) error {
	for _, part := range parts {
		stay, err := w.staying(ctx, part)
		if err != nil {
			return err
		}
		if stay.cut == 0 {
			continue
		}
		if _, err := ownKey(ctx, w.from, part.FilePath()); err != nil {
			return err
		}
		rest, err := w.write(ctx, part, stay, r.t.meta.PartitionSpecByID(int(part.SpecID())))
		if err != nil {
			return err
		}
		r.files[part.FilePath()], r.added = true, append(r.added, rest...)
	}
	return nil
}

// manifests returns the manifests of the new snapshot.
func (r *removal) manifests(ctx context.Context) ([]ice.ManifestFile, error) {
	parent := r.t.meta.CurrentSnapshot()
	if parent == nil {
		return nil, nil
	}
	have, err := parent.Manifests(r.t.fs.IO(ctx))
	if err != nil {
		return nil, fmt.Errorf("read manifest list %s: %w", parent.ManifestList, err)
	}
	out, err := listAdded(ctx, r.t, r.snapshot, r.added)
	if err != nil {
		return nil, err
	}
	if len(r.marks) > 0 {
		rest, err := r.deletes.mark(ctx, r.t.fs, slices.DeleteFunc(have, empty), r.marks)
		r.removed = r.deletes.emptied
		return append(out, rest...), err
	}
	for _, m := range slices.DeleteFunc(have, empty) {
		if m.ManifestContent() == ice.ManifestContentData && len(r.files) > 0 {
			if m, err = r.rewrite(ctx, m); err != nil {
				return nil, err
			}
		}
		out = append(out, m)
	}
	if len(r.removed) != len(r.files) {
		return nil, ErrChanged // a manifest was overwritten since partsToRead
	}
	return out, nil
}

// rewrite returns a manifest like m that lists the files as deleted. That is m itself if it lists
// none of them.
func (r *removal) rewrite(ctx context.Context, m ice.ManifestFile) (ice.ManifestFile, error) {
	entries, removed, err := entriesAfter(r.t.fs.IO(ctx), r.t.meta, r.snapshot, m, func(f ice.DataFile) bool { return r.files[f.FilePath()] })
	if err != nil || len(removed) == 0 {
		return m, err
	}
	spec := r.t.meta.PartitionSpecByID(int(m.PartitionSpecID()))
	if spec == nil {
		return nil, ErrChanged
	}
	r.removed = append(r.removed, removed...)
	return r.t.writeManifest(ctx, r.snapshot, *spec, entries)
}

// summary returns the summary of the snapshot, with which the table has the offsets next.
func (r *removal) summary(next Offsets) *icetable.Summary {
	p := ice.Properties{SummarySeq: strconv.FormatUint(next.Seq, 10), SummaryHash: next.Hash()}
	parent := r.t.meta.CurrentSnapshot()
	if parent == nil {
		return &icetable.Summary{Operation: icetable.OpOverwrite, Properties: p}
	}
	count := func(name, removedName string, size func(ice.DataFile) int64) {
		var added, removed int64
		for _, f := range r.added {
			added += size(f)
		}
		for _, f := range r.removed {
			removed += size(f)
		}
		p["added-"+name], p[removedName] = strconv.FormatInt(added, 10), strconv.FormatInt(removed, 10)
		text, _ := property(parent, "total-"+name)
		if before, err := strconv.ParseInt(text, 10, 64); err == nil { // else another writer left no total
			p["total-"+name] = strconv.FormatInt(before+added-removed, 10)
		}
	}
	count("records", "deleted-records", ice.DataFile.Count)
	count("data-files", "deleted-data-files", func(ice.DataFile) int64 { return 1 })
	count("files-size", "removed-files-size", ice.DataFile.FileSizeBytes)
	keepDeleteTotals(p, parent)
	deletes.Count(p, r.deletes.added, r.deletes.removed)
	return &icetable.Summary{Operation: icetable.OpOverwrite, Properties: p}
}
