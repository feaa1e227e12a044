package commit

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/apache/arrow-go/v18/arrow"
	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/history"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/guard"
)

// A field that gets a wider type, or its first fraction in plain JSON, has two columns for a moment
// (columns.Retyping). The committer makes them one before it writes a row of the new type:
//
//	commit   add price__double
//	write    each file that has price again, with doubles      a crash leaves orphans
//	commit   the new files, and price__double renamed to price
//	commit   the rows that waited
//
// If the files cannot be written, or only at too high a cost, the table keeps both columns. It then
// says so in PropertyNotice.

const (
	// retypingBytesMax limits the data files that a retyping writes again. Readers wait for it.
	retypingBytesMax = 1 << 30
	// fileBytesMin is what a smaller file counts as, for its requests.
	fileBytesMin = 256 << 10
	// A table that has replaced manyRetypings columns may write only laterBytesMax for further ones.
	// Otherwise a producer could have a gigabyte written again for each of a thousand fields.
	manyRetypings, laterBytesMax = 20, 32 << 20
)

// retyping is one attempt to let wider columns replace others.
type retyping struct {
	*columns.Retyping
	t      *snapshot.Table
	writer *translate.Translator
	due    []columns.RetypedColumn
}

// retype completes all retypings that are due. It also repeats earlier ones, for files
// that a rollback or a restore has brought back, or that an engine has added.
func retype(ctx context.Context, t *snapshot.Table, writer *translate.Translator) error {
	// Each refusal ends at least one pair, so the loop is bounded by the table's columns.
	for {
		plan := columns.PlanRetyping(snapshot.Schema(t.Meta))
		if plan == nil {
			return nil
		}
		if err := deviation.CheckEdits(ctx, t); err != nil {
			return err
		}
		o := &retyping{Retyping: plan, t: t, writer: writer,
			due: slices.DeleteFunc(slices.Clone(plan.Pairs), func(p columns.RetypedColumn) bool { return !p.Due })}
		var updates []icetable.Update
		err := guard.Call(func() (err error) { updates, err = o.prepare(ctx); return err }) // it reads files that users wrote
		switch {
		case err == nil && updates == nil:
			return nil
		case err == nil:
			return t.Commit(ctx, updates...)
		case snapshot.Passing(ctx, err):
			return err
		case len(o.due) == 0:
			t.Config.Log.Warn("old data files lack a column that has replaced another one", "table", t.Ident.String(), "err", err)
			return nil
		}
		if err := o.keepBoth(ctx, err); err != nil {
			return err
		}
	}
}

// mayRetype reports whether an engine has added rows after a snapshot, to a table that has
// replaced a column. The engine may have written its files while the table still had that column.
func mayRetype(t *snapshot.Table, since int64) bool {
	return history.GotRows(t, since) && columns.PlanRetyping(snapshot.Schema(t.Meta)) != nil
}

// pairError is the reason against the retyping of one pair.
type pairError struct {
	newID int
	error
}

func (e pairError) Unwrap() error { return e.error }

// prepare writes the files, and returns the updates to commit. It returns none if nothing changes.
func (o *retyping) prepare(ctx context.Context) (updates []icetable.Update, _ error) {
	t, began := o.t, o.t.Config.Now()
	from := scan.At(t.Config.FS, t.Ident, snapshot.WithSchema{Metadata: t.Meta, Schema: o.Source})
	parts, err := from.Parts(ctx)
	if err != nil {
		return nil, err
	}
	parts = slices.DeleteFunc(parts, func(p *scan.Part) bool { return !o.concerns(p) })
	if err := o.admit(parts); err != nil {
		return nil, err
	}
	if len(o.due) > 0 {
		updates = setSchema(t.Meta, o.Target)
	}
	if len(parts) == 0 {
		return updates, nil
	}
	r := t.NewOverwrite()
	t.Pinned = nil // a planned merge loses its sources, and is dropped
	for _, part := range parts {
		files, err := o.rewrite(ctx, from, part)
		if err != nil {
			return nil, err
		}
		if age := t.Config.Now().Sub(began); age > maintain.MergeAgeMax {
			return nil, fmt.Errorf("writing its files again has not ended after %s", age.Round(time.Second))
		}
		// The file leaves the table with its delete files.
		r.Deletes = append(r.Deletes, snapshot.FileDeletes{Part: part})
		if err := r.Add(ctx, files); err != nil {
			return nil, err
		}
	}
	s, err := r.Snapshot(ctx, icetable.OpOverwrite, t.Offsets)
	if err != nil {
		return nil, err
	}
	// The rows and offsets stay the same, as in a merge. So readers of changes skip this snapshot. From
	// format version 3 on, the rows get new ids, which is a change.
	if t.Meta.Version() == 2 {
		s.Summary.Operation = icetable.OpReplace
		t.Offsets.Stamp(s.Summary)
	}
	t.Activity.Files += len(r.Added)
	s.SchemaID = &o.Target.ID
	return append(updates, t.Advance(s)...), nil
}

// concerns reports whether a file may have values in one of the replaced columns.
func (o *retyping) concerns(f *scan.Part) bool {
	values, nulls := f.ValueCounts(), f.NullValueCounts()
	return slices.ContainsFunc(o.Pairs, func(p columns.RetypedColumn) bool {
		n, counted := values[p.OldID]
		// Our files count all their columns. An engine may leave the counts out.
		return counted && (p.Due || n > nulls[p.OldID]) || !counted && p.Due && !snapshot.Wrote(o.t.Meta.Location(), f.FilePath())
	})
}

// admit returns why the files must not be written again, or nil.
func (o *retyping) admit(parts []*scan.Part) error {
	used := usedColumns(o.t.Meta)
	for _, p := range o.due {
		if p.Declared {
			return pairError{p.NewID, errors.New("a schema has declared the first")}
		}
		if used[p.OldID] {
			return pairError{p.NewID, errors.New("the table is partitioned, sorted or identified by the first")}
		}
	}
	if len(parts) == 0 {
		return nil
	}
	if err := o.t.CheckAncestry(); err != nil {
		return err
	}
	if i := slices.IndexFunc(o.Source.Fields(), func(f ice.NestedField) bool { return !columns.Writable(f.Type) }); i >= 0 {
		return fmt.Errorf("its column %s has a type that Tidewater cannot write", o.Source.Field(i).Name)
	}
	size, limit := int64(0), int64(retypingBytesMax)
	if len(o.due) > 0 && len(o.Pairs)-len(o.due) >= manyRetypings {
		limit = laterBytesMax
	}
	for _, p := range parts {
		if size += min(max(p.FileSizeBytes(), fileBytesMin), limit+1); size > limit {
			return fmt.Errorf("more than %d MiB or %d files would have to be written again", limit>>20, limit/fileBytesMin)
		}
	}
	return nil
}

// usedColumns returns the field ids to which a table's metadata refer outside its schemas.
func usedColumns(meta icetable.Metadata) map[int]bool {
	used := map[int]bool{}
	for _, spec := range meta.PartitionSpecs() {
		for _, f := range spec.Fields() {
			for _, id := range f.SourceIDs {
				used[id] = true
			}
		}
	}
	for _, order := range meta.SortOrders() {
		for _, f := range order.Fields() {
			used[f.SourceID()] = true
		}
	}
	for _, id := range meta.CurrentSchema().IdentifierFieldIDs {
		used[id] = true
	}
	return used
}

// rewrite writes the rows of a file that are not deleted, with the columns of Target.
func (o *retyping) rewrite(ctx context.Context, from *scan.Table, part *scan.Part) ([]ice.DataFile, error) {
	if err := from.CheckOwnFiles(ctx, part); err != nil {
		return nil, err
	}
	spec := o.t.Meta.PartitionSpecByID(int(part.SpecID()))
	if spec == nil {
		return nil, snapshot.ErrChanged
	}
	target := translate.Target{Schema: o.columnsOf(part), Spec: *spec, Location: o.t.Meta.Location()}
	files, err := o.writer.WriteRows(ctx, target, part.Partition(), func(rows *columns.Builder, next func() error) error {
		return from.ReadPart(ctx, part, nil, func(batch arrow.RecordBatch) error {
			if err := o.Append(rows, batch); err != nil {
				return err
			}
			return next()
		})
	})
	if inexact, ok := errors.AsType[*columns.InexactError](err); ok {
		return nil, pairError{inexact.NewID, inexact}
	}
	if err != nil {
		return nil, err
	}
	// A safeguard, as in a merge: no row may be lost or doubled, whatever the cause.
	if rows := snapshot.TotalsOf(files).Rows; rows > part.Count() || rows < part.Count() && !part.Deletes() {
		return nil, fmt.Errorf("file %s has %d rows, but its manifest says %d", part.FilePath(), rows, part.Count())
	}
	return files, nil
}

// columnsOf returns the columns of Target that the new file for part gets. A file of ours gets no
// column that it lacked, because verify learns from that which rows are older than a column.
func (o *retyping) columnsOf(part *scan.Part) *ice.Schema {
	counts := part.ValueCounts()
	if len(counts) == 0 || !snapshot.Wrote(o.t.Meta.Location(), part.FilePath()) {
		return o.Target
	}
	return o.FileSchema(counts)
}

// keepBoth commits that the pairs which an error is about stay two columns.
func (o *retyping) keepBoth(ctx context.Context, why error) error {
	t, pairs := o.t, o.due
	if one, ok := errors.AsType[pairError](why); ok {
		if i := slices.IndexFunc(pairs, func(p columns.RetypedColumn) bool { return p.NewID == one.newID }); i >= 0 {
			pairs = pairs[i : i+1]
		}
	}
	_, inexact := errors.AsType[*columns.InexactError](why)
	what, remedy := "values of the old type", "Have queries read both columns"
	if pairs[0].Inferred {
		what = "whole numbers"
	} else if !inexact {
		remedy += ", or run 'tidewater table rebuild'"
	}
	text := fmt.Sprintf("%s are in column %s and others in %s, because %v", what, pairs[0].Name, pairs[0].Second, why)
	if len(pairs) > 1 {
		text += fmt.Sprintf(". The same holds for %d more columns", len(pairs)-1)
	}
	updates := setSchema(t.Meta, columns.KeepBoth(snapshot.Schema(t.Meta), pairs, !inexact))
	return t.Commit(ctx, append(updates, notify(t, text+". "+remedy))...)
}
