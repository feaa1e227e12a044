package snapshot

import (
	"context"
	"fmt"
	"slices"

	ice "github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog/tablefs"
	"tidewater/iceberg/internal/deletes"
	"tidewater/iceberg/scan"
)

// Overwrite is a snapshot that adds data files, and replaces others or deletes their rows. Unlike a
// Change it is valid only for the table as it is loaded, and is never retried.
type Overwrite struct {
	// Added are the new data files.
	Added []ice.DataFile
	// Replaced has the paths of the data files that leave the table, and Deletes the rows that are
	// deleted in place. At most one of the two is set.
	Replaced map[string]bool
	Deletes  []FileDeletes

	t          *Table
	snapshot   int64
	addedBytes int64 // the memory of Added
	removed    []ice.DataFile
	deletes    deleteChange
}

// NewOverwrite returns an Overwrite that changes nothing yet.
func (t *Table) NewOverwrite() *Overwrite {
	id := t.Config.NewID()
	return &Overwrite{t: t, snapshot: id, Replaced: map[string]bool{}, deletes: deleteChange{t: t, snapshot: id}}
}

// Add appends files to Added, and reserves their memory. Each has statistics for all columns of the
// table, even if its source had none.
func (r *Overwrite) Add(ctx context.Context, files []ice.DataFile) error {
	r.Added, r.addedBytes = append(r.Added, files...), r.addedBytes+MemoryBytes(files)
	return ReserveGathered(ctx, "manifest entries", r.addedBytes)
}

// Snapshot writes the manifests, and returns the snapshot with which the table has the offsets
// next. Until Offsets.Stamp names these in its summary, the snapshot counts as an engine's.
func (r *Overwrite) Snapshot(ctx context.Context, operation icetable.Operation, next Offsets) (*icetable.Snapshot, error) {
	manifests, err := r.manifests(ctx)
	if err != nil {
		return nil, err
	}
	summary := &icetable.Summary{Operation: operation, Properties: ice.Properties{}}
	if parent := r.t.Meta.CurrentSnapshot(); parent != nil {
		summary = NewSummary(operation, parent, r.Added)
		CountRemoved(summary, TotalsOf(r.removed))
		deletes.Count(summary.Properties, r.deletes.added, r.deletes.removed)
	}
	return r.t.Child(ctx, r.snapshot, 0, summary, next, manifests)
}

// CommitAsEngine commits the change in a snapshot that does not say which offsets the table has. It
// fails if main has moved since the table was loaded.
func (r *Overwrite) CommitAsEngine(ctx context.Context, operation icetable.Operation, more ...icetable.Update) error {
	s, err := r.Snapshot(ctx, operation, r.t.Offsets)
	if err != nil {
		return err
	}
	r.t.Activity.Files += len(r.Added)
	return r.t.Commit(ctx, append(r.t.Advance(s), more...)...)
}

// Truncatable reports whether rows can be removed from a table by their offsets.
func (t *Table) Truncatable() bool {
	return t.Meta.Version() >= 2 && t.CheckAncestry() == nil
}

// PlanRemoval finds the rows that w leaves out, and writes the data files without them. It
// sets the tables of w. admit gets the data files that have to be read, before any of them is.
func (t *Table) PlanRemoval(ctx context.Context, w *Rewriter, admit func([]*scan.Part) error) (*Overwrite, error) {
	if err := t.CheckAncestry(); err != nil {
		return nil, err
	}
	if !t.Truncatable() {
		return nil, ErrChanged
	}
	r := t.NewOverwrite()
	w.From, w.Into = t.Rows(), t
	parts, err := w.PartsToRead(ctx)
	if err == nil {
		err = admit(parts)
	}
	if err == nil && t.Meta.Version() == 2 {
		err = r.copyRows(ctx, w, parts)
	} else if err == nil {
		r.Deletes, err = w.marks(ctx, parts)
	}
	return r, err
}

// copyRows finds the files that have rows to remove, and writes their other rows into new files.
func (r *Overwrite) copyRows(ctx context.Context, w *Rewriter, parts []*scan.Part) error {
	for _, part := range parts {
		stay, err := w.staying(ctx, part)
		if err != nil {
			return err
		}
		if stay.cut == 0 {
			continue
		}
		rest, err := w.write(ctx, part, stay, r.t.Meta.PartitionSpecByID(int(part.SpecID())))
		if err != nil {
			return err
		}
		r.Replaced[part.FilePath()] = true
		if err := r.Add(ctx, rest); err != nil {
			return err
		}
	}
	return nil
}

// manifests returns the manifests of the new snapshot.
func (r *Overwrite) manifests(ctx context.Context) ([]ice.ManifestFile, error) {
	parent := r.t.Meta.CurrentSnapshot()
	if parent == nil {
		return nil, nil
	}
	have, err := tablefs.ReadList(r.t.Config.FS.IO(ctx), parent)
	if err != nil {
		return nil, fmt.Errorf("read manifest list %.1024s: %w", parent.ManifestList, err)
	}
	out, err := r.t.WriteManifests(ctx, r.snapshot, AddedEntries(r.snapshot, r.Added))
	if err != nil {
		return nil, err
	}
	if len(r.Deletes) > 0 {
		rest, err := r.deletes.mark(ctx, r.t.Config.FS, slices.DeleteFunc(have, OnlyRemoves), r.Deletes)
		r.removed = r.deletes.emptied
		return append(out, rest...), err
	}
	io := r.t.Config.FS.IO(ctx) // one limit for all entries that are kept
	for _, m := range slices.DeleteFunc(have, OnlyRemoves) {
		if m.ManifestContent() == ice.ManifestContentData && len(r.Replaced) > 0 {
			if m, err = r.rewrite(ctx, io, m); err != nil {
				return nil, err
			}
		}
		out = append(out, m)
	}
	if len(r.removed) != len(r.Replaced) {
		return nil, ErrChanged // a manifest was overwritten since PartsToRead
	}
	return out, nil
}

// rewrite returns a manifest like m that lists the files as deleted. That is m itself if it lists
// none of them.
func (r *Overwrite) rewrite(ctx context.Context, io iceio.IO, m ice.ManifestFile) (ice.ManifestFile, error) {
	entries, removed, err := EntriesAfter(io, r.t.Meta, r.snapshot, m, func(f ice.DataFile) bool { return r.Replaced[f.FilePath()] })
	if err != nil || len(removed) == 0 {
		return m, err
	}
	spec := r.t.Meta.PartitionSpecByID(int(m.PartitionSpecID()))
	if spec == nil {
		return nil, ErrChanged
	}
	r.removed = append(r.removed, removed...)
	return r.t.writeManifest(ctx, r.snapshot, *spec, entries)
}
