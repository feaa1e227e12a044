package snapshot

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/catalog/tablefs"
	"tidewater/iceberg/columns"
	"tidewater/internal/record"
)

// A change is one commit to a table. It must be in the table once or not at all, although others
// commit to the same table, and although the reply of the catalog can be lost:
//
//	            ┌───────────────── load the table ◄────────────────┐
//	            ▼                                                  │
//	is the snapshot in main? ── yes ──► done                       │ conflict, or no reply
//	            │ no                                               │
//	do the offsets still fit? ── no ──► ErrMoved: drop the work    │
//	            │ yes                                              │
//	            └──► commit on top of main ────────────────────────┴──► done
//
// The snapshot id is the same in every attempt, so the table shows whether an earlier one was
// applied.

// snapshotLag is how far the time of a snapshot lies before its commit.
//
// Some engines read a table as it was when their transaction began. DuckDB does so for every query.
// Loading a table commits what was acked before, and that snapshot must not be younger than the
// query that caused it:
//
//	query begins ─► load ─► commit ─► answer
//	   ▲ reads the newest snapshot whose time is not after this moment
//
// The lag covers the time from the first arrow to the third on a slow machine, and clocks that
// differ. Iceberg's libraries refuse a snapshot that is a minute older than the table's last
// change.
const snapshotLag = 15 * time.Second

// attemptsMax bounds how often a change is sent in one round.
const attemptsMax = 5

// manifestTier manifests of about the same size are merged into one, so that a table of n commits
// has about manifestTier*log(n) of them.
const manifestTier = 8

// Change is a commit to be made: files, and the offsets that the table has with them. It is kept
// until it is known whether it is in the table.
type Change struct {
	ID        int64     // of the snapshot; the same in every attempt
	TableUUID uuid.UUID // for which the files were written; zero if there are none
	Files     []ice.DataFile
	From      map[int32]record.Offset // where the partitions' marks must end
	To        map[int32]Mark          // the marks after the commit
	Summary   ice.Properties          // more properties of the snapshot
	// Properties are set in the table. An empty one is removed.
	Properties ice.Properties
	// Deletes, if set, returns the rows that the change deletes, and the store for their delete files.
	// Updates, if set, returns further updates. Each attempt calls both, for the table as it is then.
	Deletes func(context.Context) ([]FileDeletes, tablefs.FS, error)
	Updates func(*Table) []icetable.Update
	// SameOwner: this incarnation does not become the owner of the offsets.
	SameOwner bool

	manifest ice.ManifestFile // of files; written once, used by every attempt
	attempt  int
}

// fits reports whether the table's offsets are those from which the change was made.
func (t *Table) fits(c *Change) bool {
	for p, from := range c.From {
		m, ok := t.Offsets.Marks[p]
		// A partition that the table does not have yet begins at the change's start.
		if !ok {
			m = Mark{Start: from, End: from}
		}
		// The end alone is not enough. A change for an empty table begins at the log start, and retention
		// may have moved that to the end of another committer's rows.
		if m.End != from || m.Start != c.To[p].Start {
			return false
		}
	}
	return true
}

// Apply commits c. It returns nil if c is in the table, and ErrMoved if it never will be. After any
// other error the same change may be applied again.
func (t *Table) Apply(ctx context.Context, c *Change) error {
	return t.Retry(ctx, c.ID, func(int) error {
		// If the table was dropped and created again, the files are in the folder of the old one. A
		// commit whose reply was lost may have listed them there, and a purge of the old table deletes
		// them.
		if other := c.TableUUID != uuid.Nil && c.TableUUID != t.Meta.TableUUID(); other || !t.fits(c) {
			return fmt.Errorf("commit table %s: %w", t.Ident, ErrMoved)
		}
		return t.Attempt(ctx, c)
	})
}

// Retry calls send until the snapshot id is in main, at most attemptsMax times. It loads the table
// after each conflict or lost reply, and returns any other error at once. Attempts count from 0.
func (t *Table) Retry(ctx context.Context, id int64, send func(attempt int) error) (last error) {
	for attempt := range attemptsMax {
		// An earlier attempt was successful, although its reply was lost.
		if t.HasAncestor(id) {
			return nil
		}
		// Do not build on a main branch that was rolled back or replaced.
		if err := t.CheckAncestry(); err != nil {
			return err
		}
		if last = nil; t.Config.CheckEdits != nil {
			last = t.Config.CheckEdits(ctx, t)
		}
		if last == nil {
			last = send(attempt)
		}
		if last == nil || !Undecided(last) {
			return last
		}
		// Another writer committed first, or there was no reply. The loaded table shows which, and is the
		// base of the next attempt.
		if err := t.Load(ctx); err != nil {
			return fmt.Errorf("%w (after: %w)", err, last)
		}
	}
	return last
}

// Attempt sends c to the catalog once. Files, offsets and the main branch change in one commit, and
// the catalog applies it only if main is still where it was when the table was loaded
// (Requirements).
func (t *Table) Attempt(ctx context.Context, c *Change) error {
	next := t.Offsets.Clone()
	if !c.SameOwner {
		next.Owner = t.Config.Owner
	}
	next.Seq++
	maps.Copy(next.Marks, c.To)
	snapshot, err := t.snapshot(ctx, c, next)
	if err != nil {
		return err
	}
	properties := ice.Properties{PropertyOffsets: next.String()}
	for key, value := range engineProperties {
		// An engine may have removed a property.
		if _, set := t.Meta.Properties()[key]; !set {
			properties[key] = value
		}
	}
	if t.Meta.Properties()[PropertyColumnNotes] == "" {
		properties[PropertyColumnNotes] = ColumnNotes(t.Meta)
	}
	maps.Copy(properties, c.Properties)
	updates := append(t.Advance(snapshot), SetProperties(properties)...)
	if c.Updates != nil {
		updates = append(updates, c.Updates(t)...)
	}
	err = t.Commit(ctx, updates...)
	t.Activity.Files += len(c.Files)
	return err
}

// SetProperties returns the updates that set properties of a table, and remove the empty ones.
func SetProperties(all ice.Properties) (updates []icetable.Update) {
	set, removed := ice.Properties{}, []string(nil)
	for _, key := range slices.Sorted(maps.Keys(all)) {
		if all[key] == "" {
			removed = append(removed, key)
		} else {
			set[key] = all[key]
		}
	}
	if removed != nil {
		updates = append(updates, icetable.NewRemovePropertiesUpdate(removed))
	}
	return append(updates, icetable.NewSetPropertiesUpdate(set))
}

// liveTable makes engines work on a table that gets new rows all the time.
//
// By default an engine's DELETE is serializable: it fails if a row that it might concern was added
// while it ran. With snapshot isolation it concerns the rows that existed when it began.
// Merge-on-read records which rows are deleted. Copy-on-write would rewrite whole files, and Spark
// refuses to if the table changes while it does so.
var engineProperties = ice.Properties{
	"write.delete.isolation-level": "snapshot",
	"write.update.isolation-level": "snapshot",
	"write.merge.isolation-level":  "snapshot",
	"write.delete.mode":            "merge-on-read",
	"write.update.mode":            "merge-on-read",
	"write.merge.mode":             "merge-on-read",
}

// snapshot writes the change's manifest, if that does not exist yet, and a manifest list, and
// returns the snapshot.
func (t *Table) snapshot(ctx context.Context, c *Change, next Offsets) (*icetable.Snapshot, error) {
	// Without this, each attempt during an outage would add its files to those that wait.
	if c.attempt > 0 {
		if err := tablefs.BatchOf(ctx).Flush(ctx); err != nil {
			return nil, err
		}
	}
	// The list also names the manifests of the parent, which may differ in each attempt. So each
	// attempt has its own.
	c.attempt++
	deleted := &deleteChange{t: t, snapshot: c.ID}
	manifests, err := t.manifests(ctx, c, deleted)
	if err != nil {
		return nil, err
	}
	parent := t.Meta.CurrentSnapshot()
	summary := NewSummary(icetable.OpAppend, parent, c.Files)
	maps.Copy(summary.Properties, c.Summary)
	next.Stamp(summary)
	// Deletes only change the totals that exist, so the first snapshot has to start them.
	if p := summary.Properties; parent == nil && c.Deletes != nil {
		p["total-delete-files"], p["total-position-deletes"], p["total-equality-deletes"] = "0", "0", "0"
	}
	deleted.summarize(summary)
	if at, changes := c.Properties[PropertyTruncated]; changes {
		summary.Properties[PropertyTruncated] = at
	}
	return t.Child(ctx, c.ID, c.attempt, summary, next, manifests)
}

// Advance returns the updates that make a new snapshot the head of main.
func (t *Table) Advance(s *icetable.Snapshot) (updates []icetable.Update) {
	if t.Amend != nil {
		updates = t.Amend(t, s)
	}
	updates = append(updates, icetable.NewAddSnapshotUpdate(s), moveMain(t.Meta, s.SnapshotID))
	// Such a catalog does not mark the snapshots of engines, and may show none but the newest.
	if t.Config.External {
		updates = append(updates, icetable.NewSetPropertiesUpdate(ice.Properties{PropertyChecked: CheckedText(s)}))
	}
	return updates
}

// Child writes a manifest list, and returns the snapshot that follows main's newest one with it.
func (t *Table) Child(ctx context.Context, id int64, attempt int, summary *icetable.Summary,
	offsets Offsets, manifests []ice.ManifestFile,
) (*icetable.Snapshot, error) {
	// A user can store any number. The catalog would report an overflow as a conflict.
	if t.Meta.LastSequenceNumber() == math.MaxInt64 {
		return nil, t.Stopped("another writer has used the highest sequence number, so no snapshot can follow. " +
			"Rename or drop the table, and the topic gets a new one from its log")
	}
	if _, set := summary.Properties[PropertyTruncated]; !set {
		summary.Properties[PropertyTruncated] = t.Meta.Properties()[PropertyTruncated]
	}
	if summary.Properties[PropertyTruncated] == "" {
		delete(summary.Properties, PropertyTruncated)
	}
	s := &icetable.Snapshot{
		SnapshotID:     id,
		SequenceNumber: t.Meta.LastSequenceNumber() + 1,
		TimestampMs:    t.snapshotTime(),
		ManifestList:   fmt.Sprintf("%s/metadata/snap-%d-%d-%s.avro", t.Meta.Location(), id, attempt, t.Config.NewName()),
		Summary:        summary,
	}
	if parent := t.Meta.CurrentSnapshot(); parent != nil {
		s.ParentSnapshotID = &parent.SnapshotID
	}
	schemaID := t.Meta.CurrentSchema().ID
	s.SchemaID = &schemaID
	if err := t.writeList(ctx, s, offsets, manifests); err != nil {
		return nil, fmt.Errorf("write manifest list %s: %w", s.ManifestList, err)
	}
	return s, nil
}

// snapshotTime returns the time of the next snapshot in milliseconds: snapshotLag ago, but not
// before the last change of main, whichever engine or broker made it.
func (t *Table) snapshotTime() int64 {
	// An engine whose clock is ahead may have changed the table last.
	now := max(t.Config.Now().UnixMilli(), t.Meta.LastUpdatedMillis())
	at := now - snapshotLag.Milliseconds()
	for change := range t.Meta.SnapshotLogs() {
		at = max(at, change.TimestampMs)
	}
	return at
}

// Create creates the table with no offsets yet, and does not load it. A nil spec is unpartitioned.
// more overrides the default properties.
func (t *Table) Create(ctx context.Context, sc *ice.Schema, spec *ice.PartitionSpec, more ice.Properties) error {
	properties := ice.Properties{
		"format-version":                             "2",
		"write.parquet.compression-codec":            "zstd",
		"write.metadata.delete-after-commit.enabled": "true",
		"write.metadata.previous-versions-max":       "30",
		PropertyOffsets:                              Offsets{Owner: t.Config.Owner}.String(),
	}
	maps.Copy(properties, engineProperties)
	maps.Copy(properties, more)
	// Notes use field ids, which the catalog assigns. So only empty notes can be stored here.
	if notes := columns.Notes(sc); notes == "{}" {
		properties[PropertyColumnNotes] = notes
	}
	_, err := t.Config.Catalog.CreateTable(ctx, catalog.CreateRequest{Ident: t.Ident, Schema: sc, Spec: spec, Properties: properties})
	if err != nil {
		return fmt.Errorf("create table %s: %w", t.Ident, err)
	}
	return nil
}

// mainMove makes a snapshot the head of main, and keeps the retention that a user has set on main.
//
// No requirement of a commit covers that retention, so a user may have set it since the table was
// loaded. Therefore the update reads it when the catalog applies it.
type mainMove struct {
	icetable.Update
	snapshot int64
}

// moveMain returns the update that makes a snapshot the head of main.
func moveMain(meta icetable.Metadata, snapshot int64) icetable.Update {
	ref := meta.Ref()
	return mainMove{snapshot: snapshot, Update: icetable.NewSetSnapshotRefUpdate(icetable.MainBranch, snapshot, icetable.BranchRef,
		orZero(ref.MaxRefAgeMs), orZero(ref.MaxSnapshotAgeMs), orZero(ref.MinSnapshotsToKeep))}
}

func orZero[T any](p *T) (value T) {
	if p != nil {
		value = *p
	}
	return value
}

// Apply implements icetable.Update.
func (m mainMove) Apply(b *icetable.MetadataBuilder) error {
	return b.NewRetainingSnapshotRefUpdate(icetable.MainBranch, m.snapshot, icetable.BranchRef).Apply(b)
}

// MarshalJSON is for a catalog in another process, which gets the retention as it was loaded.
func (m mainMove) MarshalJSON() ([]byte, error) { return json.Marshal(m.Update) }
