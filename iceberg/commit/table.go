package commit

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"maps"
	"unique"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
)

// table is one Iceberg table under commit: the topic's, or its dead letters'.
type table struct {
	cfg   *Config
	ident catalog.Ident
	fs    tablefs.FS

	meta icetable.Metadata // nil before load
	// spec is the one by which files are written; nil before chooseSpec.
	spec *ice.PartitionSpec
	// unwritten is the last of the table's own specs that could not be written, which was logged.
	unwritten int
	offsets   Offsets
	forked    bool                               // the offsets were compared with the forks of a restore
	lists     map[string][]unique.Handle[string] // the manifests of lists that were read
	own       ownFiles
	// recovering is set while Resolve runs for a table that has rows of records that a recovery lost.
	recovering bool

	// What merge.go remembers: the files of manifests that were read, how many of them are small, and
	// the schema ids of files that were opened, as of schema shapesFor. settled: the last plan found
	// nothing to merge, no other writer has changed main since, and added files were committed.
	listed    map[listing][]candidate
	small     int
	shapes    map[string]int
	shapesFor int
	failed    map[string]int // how often a file could not be read
	settled   bool
	added     int
	deleted   deletedRows
	merging   map[string]bool // the sources of the planned merge, until its commit
	head      int64           // of main, when meta was last set; it outlives an unload
}

// load reads the table and checks that it is ours and that its snapshots and
// its property tell the same story.
func (t *table) load(ctx context.Context) error {
	got, err := t.cfg.Catalog.LoadTable(ctx, t.ident)
	if err != nil {
		return fmt.Errorf("load table %s: %w", t.ident, err)
	}
	// Another writer may have deleted rows.
	t.settled = t.settled && head(got.Metadata) == t.head
	return t.set(got.Metadata)
}

// set takes meta as the table's state; on error the state is what it was.
func (t *table) set(meta icetable.Metadata) error {
	text, ok := meta.Properties()[PropertyOffsets]
	if !ok {
		return &takenError{ident: t.ident, meta: meta}
	}
	offsets, err := ParseOffsets(text)
	if err != nil {
		return t.stopped(err.Error())
	}
	if _, err := t.fs.Key(meta.Location() + "/x"); err != nil {
		return t.stopped(err.Error())
	}
	switch owner := offsets.Owner; {
	case owner.Topic != t.cfg.Owner.Topic:
		return &takenError{ident: t.ident, meta: meta, owner: owner.Topic}
	case owner.Incarnation > t.cfg.Owner.Incarnation:
		return t.stopped(fmt.Sprintf("it belongs to %s now, not to %s", owner, t.cfg.Owner))
	}
	if t.meta != nil && t.meta.TableUUID() != meta.TableUUID() {
		t.spec = nil // it was another table's
	}
	t.meta, t.offsets, t.head = meta, offsets, head(meta)
	return nil
}

func (t *table) stopped(reason string, choices ...Choice) error {
	return &StoppedError{Table: t.ident, Reason: reason, Choices: choices, Resolve: t.cfg.Ident}
}

// checkAncestry checks that nobody has rolled main back: the newest snapshot of ours among main's
// ancestors must be the one that set the table's offsets.
func (t *table) checkAncestry() error {
	if t.offsets.Seq == 0 {
		return nil
	}
	var last *icetable.Snapshot
	for last = range t.history() {
		if seq, ok := property(last, SummarySeq); ok {
			if hash, _ := property(last, SummaryHash); hash != t.offsets.Hash() {
				return t.stopped(fmt.Sprintf("its newest snapshot of ours (%d) is number %s, but its offsets are of number %d: "+
					"somebody rolled the table back or changed the property", last.SnapshotID, seq, t.offsets.Seq), Retranslate, Accept)
			}
			return nil
		}
	}
	if last != nil && last.ParentSnapshotID != nil && t.meta.SnapshotByID(*last.ParentSnapshotID) == nil {
		// Somebody expired it. The property outlives snapshots.
		return nil
	}
	// Nessie shows only main's head, without a parent. Its rollbacks take the property along.
	if t.cfg.External && last != nil && len(t.meta.Snapshots()) == 1 {
		return nil
	}
	return t.stopped(fmt.Sprintf("no snapshot of ours is left on main, but its offsets are of number %d: "+
		"somebody replaced the branch", t.offsets.Seq), Retranslate, Accept)
}

func property(s *icetable.Snapshot, key string) (string, bool) {
	if s.Summary == nil {
		return "", false
	}
	v, ok := s.Summary.Properties[key]
	return v, ok
}

// history yields main's snapshots, the newest first. Users write the parents, so the walk ends
// before a snapshot that it has seen.
func (t *table) history() iter.Seq[*icetable.Snapshot] {
	return historyFrom(t, t.meta.CurrentSnapshot())
}

// historyFrom is history for a snapshot and its parents.
func historyFrom(t *table, first *icetable.Snapshot) iter.Seq[*icetable.Snapshot] {
	return func(yield func(*icetable.Snapshot) bool) {
		seen := map[int64]bool{}
		for s := first; s != nil && !seen[s.SnapshotID]; s = t.meta.SnapshotByID(*s.ParentSnapshotID) {
			if seen[s.SnapshotID] = true; !yield(s) || s.ParentSnapshotID == nil {
				return
			}
		}
	}
}

// withIndex is metadata whose snapshots are shared, and must not be changed.
type withIndex struct {
	icetable.Metadata
	all  []icetable.Snapshot
	byID map[int64]*icetable.Snapshot
	refs map[string]icetable.SnapshotRef
}

func (w *withIndex) Snapshots() []icetable.Snapshot           { return w.all }
func (w *withIndex) SnapshotByID(id int64) *icetable.Snapshot { return w.byID[id] }

func (w *withIndex) SnapshotByName(name string) *icetable.Snapshot {
	if ref, ok := w.refs[name]; ok {
		return w.byID[ref.SnapshotID]
	}
	return nil
}

// indexed returns a copy of a table for long walks. Without it, each lookup searches all snapshots
// and copies one, whose size a user decides.
func indexed(t *table) *table {
	if _, done := t.meta.(*withIndex); done {
		return t
	}
	view, all := *t, t.meta.Snapshots()
	view.meta = &withIndex{Metadata: t.meta, all: all, byID: snapshotsByID(all), refs: maps.Collect(t.meta.Refs())}
	return &view
}

// has reports whether snapshot id is in main's ancestry.
func (t *table) has(id int64) bool {
	if t.meta.SnapshotByID(id) == nil {
		return false // as before each first attempt; the walk would copy every snapshot
	}
	for s := range t.history() {
		if s.SnapshotID == id {
			return true
		}
	}
	return false
}

// requirements of every commit.
func (t *table) requirements() []icetable.Requirement {
	var head *int64
	if s := t.meta.CurrentSnapshot(); s != nil {
		head = &s.SnapshotID
	}
	return []icetable.Requirement{
		icetable.AssertTableUUID(t.meta.TableUUID()),
		icetable.AssertRefSnapshotID(icetable.MainBranch, head),
		icetable.AssertCurrentSchemaID(t.meta.CurrentSchema().ID),
	}
}

// send gives one commit to the catalog and takes over what it answers.
func (t *table) send(ctx context.Context, requirements []icetable.Requirement, updates []icetable.Update) error {
	meta, _, err := t.cfg.Catalog.CommitTable(ctx, t.ident, requirements, updates)
	if err != nil {
		return fmt.Errorf("commit table %s: %w", t.ident, err)
	}
	return t.set(meta)
}

// undecided reports whether the table must be loaded again to know what became
// of a commit.
func undecided(err error) bool {
	return errors.Is(err, catalog.ErrConflict) || errors.Is(err, catalog.ErrUnknown)
}
