package snapshot

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"
	"time"
	"unique"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/translate"
	"tidewater/internal/limit/turns"
	"tidewater/internal/phrase"
	"tidewater/internal/record"
)

// Table is one Iceberg table of a topic, as of its last load or commit.
type Table struct {
	Config *Config
	Ident  catalog.Ident
	// Meta is nil while the table is not loaded. Offsets outlive an unload.
	Meta    icetable.Metadata
	Offsets Offsets
	// HeadTime is the time of main's newest snapshot, or zero. It outlives an unload, too.
	HeadTime time.Time
	// Spec is the partition spec by which files are written; nil before ChooseSpec.
	Spec *ice.PartitionSpec
	// Activity grows with loads and commits.
	Activity Activity
	// Pinned has the paths of data files that stay in the table even if all their rows are deleted.
	Pinned map[string]bool
	// Harmless is the CheckedText of the last snapshot of an engine that was found to have no edit.
	Harmless string
	// Amend, if set, may change each new snapshot, and returns further updates for its commit.
	Amend func(*Table, *icetable.Snapshot) []icetable.Update

	// unwritten is the last of the table's own specs that could not be written, which was logged.
	unwritten int
	lists     map[string][]unique.Handle[string] // the manifests of lists that were read
	own       manifestCache
	head      int64 // of main, when Meta was last set; it outlives an unload
}

// Activity counts the changes of a table that can make a merge due.
type Activity struct {
	// Files were added. That includes those of failed commits, which only makes a plan come earlier.
	Files int
	// Deletes counts our commits that delete rows, and the loads that find another writer's commit.
	Deletes int
}

// Rows returns the loaded table for reading.
func (t *Table) Rows() *scan.Table { return scan.At(t.Config.FS, t.Ident, t.Meta) }

// CountRows returns the number of live rows. It reads only the data files that have deletes.
func (t *Table) CountRows(ctx context.Context) (n int64, _ error) {
	rows := t.Rows()
	err := rows.EachPart(ctx, func(part *scan.Part) error {
		if !part.Deletes() {
			n += part.Count()
			return nil
		}
		if err := rows.CheckOwnFiles(ctx, part); err != nil {
			return err
		}
		return rows.PartOffsets(ctx, part, func(int32, int64) error { n++; return nil })
	})
	return n, err
}

// Load reads the table from the catalog, and calls Set.
func (t *Table) Load(ctx context.Context) error {
	got, err := t.Config.Catalog.LoadTable(ctx, t.Ident)
	if err != nil {
		return fmt.Errorf("load table %s: %w", t.Ident, err)
	}
	// Another writer may have deleted rows.
	if Head(got.Metadata) != t.head {
		t.Activity.Deletes++
	}
	return t.Set(got.Metadata)
}

// Set makes meta the table's state. It returns a *NameTakenError if the table is not the topic's,
// and stops one of a later incarnation. After an error the state is unchanged.
func (t *Table) Set(meta icetable.Metadata) error {
	text, ok := meta.Properties()[PropertyOffsets]
	if !ok {
		return nameTaken(t.Ident, meta, record.TopicID{})
	}
	offsets, err := ParseOffsets(text)
	if err != nil {
		return t.Stopped(err.Error())
	}
	if _, err := t.Config.FS.Key(meta.Location() + "/x"); err != nil {
		return t.Stopped(err.Error())
	}
	switch owner := offsets.Owner; {
	case owner.Topic != t.Config.Owner.Topic:
		return nameTaken(t.Ident, meta, owner.Topic)
	case owner.Incarnation > t.Config.Owner.Incarnation:
		return t.Stopped(fmt.Sprintf("it belongs to %s now, not to %s", owner, t.Config.Owner))
	}
	if t.Meta != nil && t.Meta.TableUUID() != meta.TableUUID() {
		t.Spec = nil // it was another table's
	}
	t.Meta, t.Offsets, t.head, t.HeadTime = meta, offsets, 0, time.Time{}
	if s := meta.CurrentSnapshot(); s != nil {
		t.head, t.HeadTime = s.SnapshotID, time.UnixMilli(s.TimestampMs)
	}
	return nil
}

// Stopped returns a *StoppedError for the table. A reason can quote what an engine wrote, so a long
// one loses its middle. Its end has the remedy.
func (t *Table) Stopped(reason string, choices ...Resolution) error {
	return &StoppedError{Table: t.Ident, Reason: phrase.Message(reason), Choices: choices, Resolve: t.Config.Ident}
}

// CheckAncestry checks that nobody has rolled main back: the newest snapshot of ours among main's
// ancestors must be the one that set the table's offsets.
func (t *Table) CheckAncestry() error {
	if t.Offsets.Seq == 0 {
		return nil
	}
	var last *icetable.Snapshot
	for last = range t.Ancestry() {
		if seq, ok := SummaryValue(last, SummarySeq); ok {
			if hash, _ := SummaryValue(last, SummaryHash); hash != t.Offsets.Hash() {
				return t.Stopped(fmt.Sprintf("its newest snapshot of ours (%d) is number %.40s, but its offsets are of number %d: "+
					"somebody rolled the table back or changed the property", last.SnapshotID, seq, t.Offsets.Seq), Retranslate, Accept)
			}
			return nil
		}
	}
	if last != nil && last.ParentSnapshotID != nil && t.Meta.SnapshotByID(*last.ParentSnapshotID) == nil {
		// Somebody expired it. The property outlives snapshots.
		return nil
	}
	// Nessie shows only main's head, without a parent. Its rollbacks take the property along.
	if t.Config.External && last != nil && len(t.Meta.Snapshots()) == 1 {
		return nil
	}
	return t.Stopped(fmt.Sprintf("no snapshot of ours is left on main, but its offsets are of number %d: "+
		"somebody replaced the branch", t.Offsets.Seq), Retranslate, Accept)
}

// Ancestry yields main's snapshots, the newest first. Users write the parents, so the walk ends
// before a snapshot that it has seen.
func (t *Table) Ancestry() iter.Seq[*icetable.Snapshot] {
	return t.AncestryOf(t.Meta.CurrentSnapshot())
}

// AncestryOf is Ancestry for a snapshot and its parents.
func (t *Table) AncestryOf(first *icetable.Snapshot) iter.Seq[*icetable.Snapshot] {
	return func(yield func(*icetable.Snapshot) bool) {
		seen := map[int64]bool{}
		for s := first; s != nil && !seen[s.SnapshotID]; s = t.Meta.SnapshotByID(*s.ParentSnapshotID) {
			if seen[s.SnapshotID] = true; !yield(s) || s.ParentSnapshotID == nil {
				return
			}
		}
	}
}

// indexedMetadata is metadata whose snapshots are shared, and must not be changed.
type indexedMetadata struct {
	icetable.Metadata
	all  []icetable.Snapshot
	byID map[int64]*icetable.Snapshot
	refs map[string]icetable.SnapshotRef
}

func (w *indexedMetadata) Snapshots() []icetable.Snapshot           { return w.all }
func (w *indexedMetadata) SnapshotByID(id int64) *icetable.Snapshot { return w.byID[id] }

func (w *indexedMetadata) SnapshotByName(name string) *icetable.Snapshot {
	if ref, ok := w.refs[name]; ok {
		return w.byID[ref.SnapshotID]
	}
	return nil
}

// Indexed returns a copy of a table for long walks. Without it, each lookup searches all snapshots
// and copies one, whose size a user decides.
func (t *Table) Indexed() *Table {
	if _, done := t.Meta.(*indexedMetadata); done {
		return t
	}
	view, all := *t, t.Meta.Snapshots()
	view.Meta = &indexedMetadata{Metadata: t.Meta, all: all, byID: snapshotsByID(all), refs: maps.Collect(t.Meta.Refs())}
	return &view
}

// HasAncestor reports whether snapshot id is in main's ancestry.
func (t *Table) HasAncestor(id int64) bool {
	if t.Meta.SnapshotByID(id) == nil {
		return false // as before each first attempt; the walk would copy every snapshot
	}
	for s := range t.Ancestry() {
		if s.SnapshotID == id {
			return true
		}
	}
	return false
}

// Requirements returns the conditions of every commit: the table's uuid, main's head and the schema
// are as they were loaded.
func (t *Table) Requirements() []icetable.Requirement {
	var head *int64
	if s := t.Meta.CurrentSnapshot(); s != nil {
		head = &s.SnapshotID
	}
	return []icetable.Requirement{
		icetable.AssertTableUUID(t.Meta.TableUUID()),
		icetable.AssertRefSnapshotID(icetable.MainBranch, head),
		icetable.AssertCurrentSchemaID(t.Meta.CurrentSchema().ID),
	}
}

// Commit sends updates to the catalog, with the table's Requirements.
func (t *Table) Commit(ctx context.Context, updates ...icetable.Update) error {
	return t.Send(ctx, t.Requirements(), updates)
}

// Send sends one commit to the catalog, and makes the answer the table's state. The commit
// happens only after the bucket has all files of the tablefs.Batch of ctx.
func (t *Table) Send(ctx context.Context, requirements []icetable.Requirement, updates []icetable.Update) error {
	switch files := tablefs.BatchOf(ctx); {
	case files == nil:
	case t.Config.External:
		if err := files.Flush(ctx); err != nil {
			return fmt.Errorf("commit table %s: %w", t.Ident, err)
		}
	default:
		requirements = append(slices.Clip(requirements), catalog.AssertUploaded(func() error { return files.Flush(ctx) }))
	}
	meta, _, err := t.Config.Catalog.CommitTable(ctx, t.Ident, requirements, updates)
	if err != nil {
		return fmt.Errorf("commit table %s: %w", t.Ident, err)
	}
	return t.Set(meta)
}

// Head returns the id of main's newest snapshot, 0 if there is none.
func Head(meta icetable.Metadata) int64 {
	if s := meta.CurrentSnapshot(); s != nil {
		return s.SnapshotID
	}
	return 0
}

func snapshotsByID(all []icetable.Snapshot) map[int64]*icetable.Snapshot {
	byID := make(map[int64]*icetable.Snapshot, len(all))
	for i := range all {
		byID[all[i].SnapshotID] = &all[i]
	}
	return byID
}

// MainSnapshotsMax bounds the snapshots that main keeps, whatever the table says. So many are a
// megabyte of metadata.
const MainSnapshotsMax = 1000

// WithSchema is a table's metadata with another schema as the current one.
type WithSchema struct {
	icetable.Metadata
	Schema *ice.Schema
}

// CurrentSchema implements icetable.Metadata.
func (w WithSchema) CurrentSchema() *ice.Schema { return w.Schema }

// Restored reports whether the table's offsets are from an earlier incarnation.
func (t *Table) Restored() bool { return t.Offsets.Owner.Incarnation < t.Config.Owner.Incarnation }

// ChooseSpec sets the partition spec by which files are written: the table's own, if that can be
// done. An engine may have given the table one that cannot. Iceberg lets files lie in any spec that
// the table has, so the newest other one serves, and the rows stay complete. A table that has none
// gets one without fields.
func (t *Table) ChooseSpec(ctx context.Context) error {
	specs := slices.Clone(t.Meta.PartitionSpecs())
	slices.SortFunc(specs, func(a, b ice.PartitionSpec) int { return cmp.Compare(b.ID(), a.ID()) })
	var why error
	current := t.Meta.CurrentSchema()
	job := turns.JobOf(ctx)
	for _, spec := range append([]ice.PartitionSpec{t.Meta.PartitionSpec()}, specs...) {
		if err := job.Compute(ctx); err != nil { // each check passes over all columns
			return err
		}
		err := translate.CheckSpec(spec, current)
		job.Idle()
		if err != nil {
			why = cmp.Or(why, err)
			continue
		}
		if why != nil && t.unwritten != t.Meta.DefaultPartitionSpec() {
			t.unwritten = t.Meta.DefaultPartitionSpec()
			t.Config.Log.Warn("cannot use the table's partition spec; writing files with another of its specs",
				"table", t.Ident.String(), "spec", t.Meta.DefaultPartitionSpec(), "written", spec.ID(), "err", why)
		}
		t.Spec = &spec
		return nil
	}
	plain := ice.NewPartitionSpecID(specs[0].ID() + 1)
	if err := t.Commit(ctx, icetable.NewAddPartitionSpecUpdate(&plain, false)); err != nil {
		return fmt.Errorf("add a partition spec without fields, since the table's own cannot be written (%w): %w", why, err)
	}
	for _, spec := range t.Meta.PartitionSpecs() {
		if spec.NumFields() == 0 { // one with void fields may be what CheckSpec has refused
			t.Spec = &spec
			return nil
		}
	}
	return fmt.Errorf("the catalog did not add a partition spec without fields to table %s: %w", t.Ident, why)
}

// Target describes to the translator how files for the table are written.
func (t *Table) Target() translate.Target {
	return translate.Target{Schema: Schema(t.Meta), Spec: *t.Spec, Location: t.Meta.Location(),
		Partitions: t.PartitionNames(), Settled: mode.Settled(t.Meta.Schemas())}
}

// PartitionNames returns the names of the fields of all partition specs that the table has or had.
// Iceberg refuses a column of such a name, unless the field is that column itself.
func (t *Table) PartitionNames() []string {
	var names []string
	for _, spec := range t.Meta.PartitionSpecs() {
		for _, f := range spec.Fields() {
			names = append(names, f.Name)
		}
	}
	return names
}
