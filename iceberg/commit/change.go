package commit

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"tidewater/catalog"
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

// change is a commit to be made: files, and the offsets that the table has with them. It is kept
// until it is known whether it is in the table.
type change struct {
	snapshot int64     // id; the same in every attempt
	table    uuid.UUID // for which the files were written; zero if there are none
	files    []ice.DataFile
	from     map[int32]record.Offset // where the partitions' marks must end
	to       map[int32]Mark
	summary  ice.Properties // more properties of the snapshot
	// properties are set in the table. An empty one is removed.
	properties ice.Properties
	upserts    *upserts // nil unless this is a round of a table with one row per key
	// sameOwner: this incarnation does not become the owner of the offsets.
	sameOwner bool

	manifest ice.ManifestFile // of files; written once, used by every attempt
	attempt  int
}

// fits reports whether the table's offsets are those from which the change was made.
func (t *table) fits(c *change) bool {
	for p, from := range c.from {
		m, ok := t.offsets.Marks[p]
		// A partition that the table does not have yet begins at the change's start.
		if !ok {
			m = Mark{Start: from, End: from}
		}
		// The end alone is not enough. A change for an empty table begins at the log start, and retention
		// may have moved that to the end of another committer's rows.
		if m.End != from || m.Start != c.to[p].Start {
			return false
		}
	}
	return true
}

// apply commits c. It returns nil if c is in the table, and ErrMoved if it never will be. After any
// other error the same change may be applied again.
func (t *table) apply(ctx context.Context, c *change) error {
	var last error
	for range attemptsMax {
		// An earlier attempt was successful, although its reply was lost.
		if t.has(c.snapshot) {
			return nil
		}
		// Do not build on a main branch that was rolled back or replaced.
		if err := t.checkAncestry(); err != nil {
			return err
		}
		// If the table was dropped and created again, the files are in the folder of the old one. A
		// commit whose reply was lost may have listed them there, and a purge of the old table deletes
		// them.
		if other := c.table != uuid.Nil && c.table != t.meta.TableUUID(); other || !t.fits(c) {
			return fmt.Errorf("commit table %s: %w", t.ident, ErrMoved)
		}
		if last = t.attempt(ctx, c); last == nil || !undecided(last) {
			return last
		}
		// Another writer committed first, or there was no reply. The loaded table shows which, and is the
		// base of the next attempt.
		if err := t.load(ctx); err != nil {
			return fmt.Errorf("%w (after: %w)", err, last)
		}
	}
	return last
}

// attempt sends c to the catalog once. Files, offsets and the main branch change in one commit, and
// the catalog applies it only if main is still where it was when the table was loaded
// (requirements).
func (t *table) attempt(ctx context.Context, c *change) error {
	next := t.offsets.clone()
	if !c.sameOwner {
		next.Owner = t.cfg.Owner
	}
	next.Seq++
	maps.Copy(next.Marks, c.to)
	snapshot, err := t.snapshot(ctx, c, next)
	if err != nil {
		return err
	}
	// The summary names the offsets that belong to the snapshot, so that a rollback of the branch is
	// detected (checkAncestry).
	snapshot.Summary.Properties[SummarySeq] = strconv.FormatUint(next.Seq, 10)
	snapshot.Summary.Properties[SummaryHash] = next.Hash()
	properties := ice.Properties{PropertyOffsets: next.String()}
	for key, value := range liveTable {
		// An engine may have removed a property.
		if _, set := t.meta.Properties()[key]; !set {
			properties[key] = value
		}
	}
	maps.Copy(properties, c.properties)
	updates := append(advance(t, snapshot), setProperties(properties)...)
	if c.upserts != nil {
		updates = append(updates, tagBefore(t)...)
	}
	err = t.send(ctx, t.requirements(), updates)
	t.added += len(c.files) // also if the commit is undecided: it only makes the next plan come earlier
	return err
}

// setProperties returns the updates that set properties of a table, and remove the empty ones.
func setProperties(all ice.Properties) (updates []icetable.Update) {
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
var liveTable = ice.Properties{
	"write.delete.isolation-level": "snapshot",
	"write.update.isolation-level": "snapshot",
	"write.merge.isolation-level":  "snapshot",
	"write.delete.mode":            "merge-on-read",
	"write.update.mode":            "merge-on-read",
	"write.merge.mode":             "merge-on-read",
}

// snapshot writes the change's manifest, if that does not exist yet, and a manifest list, and
// returns the snapshot.
func (t *table) snapshot(ctx context.Context, c *change, next Offsets) (*icetable.Snapshot, error) {
	// The list also names the manifests of the parent, which may differ in each attempt. So each
	// attempt has its own.
	c.attempt++
	deleted := &deleteChange{t: t, snapshot: c.snapshot}
	manifests, err := t.manifests(ctx, c, deleted)
	if err != nil {
		return nil, err
	}
	summary := &icetable.Summary{Operation: icetable.OpAppend, Properties: summarize(c, t.meta.CurrentSnapshot())}
	deleted.summarize(summary)
	if at, changes := c.properties[PropertyTruncated]; changes {
		summary.Properties[PropertyTruncated] = at
	}
	return t.child(ctx, c.snapshot, c.attempt, summary, next, manifests)
}

// child writes a manifest list, and returns the snapshot that follows main's newest one with it.
func (t *table) child(ctx context.Context, id int64, attempt int, summary *icetable.Summary,
	offsets Offsets, manifests []ice.ManifestFile,
) (*icetable.Snapshot, error) {
	// A user can store any number. The catalog would report an overflow as a conflict.
	if t.meta.LastSequenceNumber() == math.MaxInt64 {
		return nil, t.stopped("another writer has used the highest sequence number, so no snapshot can follow. " +
			"Rename or drop the table, and the topic gets a new one from its log")
	}
	if _, set := summary.Properties[PropertyTruncated]; !set {
		summary.Properties[PropertyTruncated] = t.meta.Properties()[PropertyTruncated]
	}
	if summary.Properties[PropertyTruncated] == "" {
		delete(summary.Properties, PropertyTruncated)
	}
	s := &icetable.Snapshot{
		SnapshotID:     id,
		SequenceNumber: t.meta.LastSequenceNumber() + 1,
		TimestampMs:    t.snapshotTime(),
		ManifestList:   fmt.Sprintf("%s/metadata/snap-%d-%d-%s.avro", t.meta.Location(), id, attempt, name(t.cfg.Random)),
		Summary:        summary,
	}
	if parent := t.meta.CurrentSnapshot(); parent != nil {
		s.ParentSnapshotID = &parent.SnapshotID
	}
	schemaID := t.meta.CurrentSchema().ID
	s.SchemaID = &schemaID
	if err := t.writeList(ctx, s, offsets, manifests); err != nil {
		return nil, fmt.Errorf("write manifest list %s: %w", s.ManifestList, err)
	}
	return s, nil
}

// snapshotTime returns the time of the next snapshot in milliseconds: snapshotLag ago, but not
// before the last change of main, whichever engine or broker made it.
func (t *table) snapshotTime() int64 {
	// An engine whose clock is ahead may have changed the table last.
	now := max(t.cfg.Now().UnixMilli(), t.meta.LastUpdatedMillis())
	at := now - snapshotLag.Milliseconds()
	for change := range t.meta.SnapshotLogs() {
		at = max(at, change.TimestampMs)
	}
	return at
}

// summarize returns the totals that engines show.
func summarize(c *change, parent *icetable.Snapshot) ice.Properties {
	p := maps.Clone(c.summary)
	if p == nil {
		p = ice.Properties{}
	}
	var rows, bytes int64
	for _, f := range c.files {
		rows += f.Count()
		bytes += f.FileSizeBytes()
	}
	add := func(name string, n int64) {
		p["added-"+name] = strconv.FormatInt(n, 10)
		var before int64
		if parent != nil {
			text, ok := property(parent, "total-"+name)
			var err error
			if before, err = strconv.ParseInt(text, 10, 64); !ok || err != nil {
				return // another writer left no total: none is better than a wrong one
			}
		}
		p["total-"+name] = strconv.FormatInt(before+n, 10)
	}
	add("records", rows)
	add("data-files", int64(len(c.files)))
	add("files-size", bytes)
	if parent != nil {
		keepDeleteTotals(p, parent)
	} else if c.upserts != nil {
		p["total-delete-files"], p["total-position-deletes"], p["total-equality-deletes"] = "0", "0", "0"
	}
	return p
}

// keepDeleteTotals copies the parent's totals of deleted rows: they stay deleted.
func keepDeleteTotals(p ice.Properties, parent *icetable.Snapshot) {
	for _, name := range []string{"total-delete-files", "total-position-deletes", "total-equality-deletes"} {
		if text, ok := property(parent, name); ok {
			p[name] = text
		}
	}
}

// create creates the table, with no offsets yet. Only here must sc have the columns of spec: later
// the topic's schema may drop them, and they stay in the table.
func (t *table) create(ctx context.Context, sc *ice.Schema, spec specText, more ice.Properties) error {
	bound, err := spec.bind(sc)
	// If values bring columns, these are not known yet. Find them in the first values of the log.
	if err != nil && t.cfg.Topic.Mode.ColumnsFromValues() {
		if sc, bound, err = t.firstColumns(ctx, sc, spec); err != nil {
			return err
		}
	}
	if err != nil {
		return t.stopped(err.Error())
	}
	properties := ice.Properties{
		"format-version":                             "2",
		"write.parquet.compression-codec":            "zstd",
		"write.metadata.delete-after-commit.enabled": "true",
		"write.metadata.previous-versions-max":       "30",
		PropertyOffsets:                              Offsets{Owner: t.cfg.Owner}.String(),
	}
	maps.Copy(properties, liveTable)
	maps.Copy(properties, more)
	_, err = t.cfg.Catalog.CreateTable(ctx, catalog.CreateRequest{Ident: t.ident, Schema: sc, Spec: bound, Properties: properties})
	if err != nil {
		return fmt.Errorf("create table %s: %w", t.ident, err)
	}
	return nil
}
