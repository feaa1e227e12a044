package commit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/history"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/iceberg/upsert"
)

// A table with one row per key must see the last record of each key. If it misses a tombstone, the
// row stays for ever. Retention and compaction stay below the table's offsets, but not while the
// table is switched off, or when it has gone back. So the table stops if records are missing above
// its offsets:
//
//	log     ├── deleted ──┼── compacted ──┼── as written ──┤
//	table   ├── rows ──┤ ✗       ✗                            stops
//	table   │ no rows                                         a new table may read all that is left

// UpsertName returns the topic's value for PropertyUpsert.
func (t Topic) UpsertName() string {
	if t.Upsert == nil {
		return ""
	}
	return t.Upsert.Name()
}

// tableProperties returns the properties that the topic's table gets in addition to those of all
// tables.
func (t Topic) tableProperties() ice.Properties {
	p := ice.Properties{"format-version": strconv.Itoa(max(t.FormatVersion, 2))}
	if t.Upsert != nil {
		p[snapshot.PropertyUpsert] = t.Upsert.Name()
	}
	if t.PartitionSpec != "" {
		p[snapshot.PropertySpec] = t.PartitionSpec
	}
	if t.FormatVersion > 2 {
		p[snapshot.PropertyVersion] = strconv.Itoa(t.FormatVersion)
	}
	return p
}

// replaceIfUnlike renames the topic's tables if their rows were made with another
// tidewater.iceberg.upsert. It then returns catalog.ErrNoTable.
func (u *upserter) replaceIfUnlike(ctx context.Context) error {
	t := u.tables.Main
	had := t.Meta.Properties()[snapshot.PropertyUpsert]
	if had == u.cfg.Topic.UpsertName() {
		return nil
	}
	if u.cfg.HasUpsert == nil {
		return t.Stopped(fmt.Sprintf("it was made with tidewater.iceberg.upsert=%s: rename or drop it", cmp.Or(had, "none")))
	}
	// The dead letters go first, so that a crash leaves the table to be found here again.
	old := []*snapshot.Table{{Config: t.Config}, t}
	if err := u.tables.FindDead(ctx, old[0]); errors.Is(err, catalog.ErrNoTable) {
		old = old[1:]
	} else if err != nil {
		return err
	}
	// This broker may be cut off, and have the old properties. The renames name the UUIDs from before
	// this check, so they miss the tables of any later change.
	if err := u.cfg.HasUpsert(ctx, u.cfg.Topic.UpsertName()); err != nil {
		return fmt.Errorf("replace table %s: %w", t.Ident, err)
	}
	for _, o := range old {
		id := o.Meta.TableUUID()
		to := snapshot.WithSuffix(o.Ident, fmt.Sprintf("__replaced_%x", id[:snapshot.IDDigits/2]))
		if err := t.Config.Catalog.RenameTable(ctx, o.Ident, to, id); err != nil {
			return fmt.Errorf("rename table %s to %s: %w", o.Ident, to, err)
		}
		t.Config.Log.Info("renamed a table, because its topic has another tidewater.iceberg.upsert", "table", o.Ident.String(), "to", to.String())
	}
	// Retention must keep all records for the new table.
	t.Meta, t.Spec, t.Offsets = nil, nil, snapshot.Offsets{}
	return catalog.ErrNoTable
}

// adapt checks the topic's table against the properties that are not about its value columns.
func adapt(ctx context.Context, t *snapshot.Table, topic Topic) error {
	if topic.Upsert != nil {
		// evolve would add the column again, with no values in the old rows. Or another one has its name.
		for _, name := range []string{columns.ColumnPartition, columns.ColumnOffset, columns.ColumnKey, columns.ColumnTimestamp, columns.ColumnHeaders} {
			first, _ := t.Meta.Schemas()[0].FindFieldByName(name)
			if now, ok := t.Meta.CurrentSchema().FindFieldByName(name); !ok || now.ID != first.ID {
				return t.Stopped(fmt.Sprintf("somebody dropped or renamed its column %s, by which it finds the rows to replace: "+
					"rename the column back, or run 'tidewater table rebuild'", name))
			}
		}
	}
	// The overflow marks the rows that have lost a large value.
	if _, events := topic.Upsert.(mode.Debezium); events && !topic.Mode.Columns().Own {
		if err := addTypes(ctx, t, []*columns.Type{columns.OverflowOnly()}); err != nil {
			return err
		}
	}
	if t.Meta.Version() >= topic.FormatVersion {
		return nil
	}
	return t.Commit(ctx, icetable.NewUpgradeFormatVersionUpdate(topic.FormatVersion),
		icetable.NewSetPropertiesUpdate(ice.Properties{snapshot.PropertyVersion: strconv.Itoa(topic.FormatVersion)}))
}

// checkEdits is deviation.CheckEdits for both tables.
func (u *upserter) checkEdits(ctx context.Context) error {
	for _, t := range slices.Backward(u.tables.All()) { // only the first one can stop
		if err := deviation.CheckEdits(ctx, t); err != nil {
			u.indexed = tableVersion{} // a round keeps the index after what an engine calls a rewrite
			return err
		}
	}
	return nil
}

// checkEditsAndLog is checkEdits and then h.Check. A stopped table is still compared with a
// restored log, because retention depends on that. In an external catalog, that would commit.
func (u *upserter) checkEditsAndLog(ctx context.Context, h *history.Reconciler) error {
	err := u.checkEdits(ctx)
	if err == nil || errors.Is(err, ErrStopped) && !u.cfg.External {
		return cmp.Or(h.Check(ctx), err)
	}
	return err
}

// stopped returns the error of a table that has missed records or has met another key, or nil.
func (u *upserter) stopped(t *snapshot.Table) error {
	if u.missed != nil && !u.missedAt.sameOffsets(t) {
		u.missed, u.accept = nil, nil
	}
	return u.missed
}

// checkMissed stops the table if records are missing in the ranges of a round. Otherwise it adds
// the next PropertyCompacted to the round's change.
func (u *upserter) checkMissed(ctx context.Context, t *snapshot.Table, done []translate.RangeResult, c *snapshot.Change) error {
	below, err := t.OffsetsProperty(snapshot.PropertyCompacted)
	if err != nil {
		return err
	}
	missed := snapshot.PartitionOffsets{}
	for _, d := range done {
		p := d.Partition.Partition
		// A partition without rows has none that could be outdated. From now on compaction waits for it.
		if m := t.Offsets.Marks[p]; m.Start == m.End {
			o, err := t.Config.LogOffsets(p)
			if err != nil {
				return err
			}
			below[p] = o.HighWatermark
		} else if d.Lost > 0 || d.CompactedEnd > below[p] {
			missed.Add(p, d.From)
		}
		if below[p] <= d.To {
			delete(below, p)
		}
	}
	if len(missed) > 0 && !t.Config.Faults.PassMissedRecords {
		// Another committer may have read these records since the table was loaded.
		planned := versionOf(t)
		if err := t.Load(ctx); err != nil {
			return err
		} else if !planned.sameOffsets(t) {
			return fmt.Errorf("commit table %s: %w", t.Ident, snapshot.ErrMoved)
		}
		u.missedAt, u.missed = versionOf(t), stopMissed(t, missed)
		return u.missed
	}
	if text := below.String(); text != t.Meta.Properties()[snapshot.PropertyCompacted] {
		c.Properties[snapshot.PropertyCompacted] = text
	}
	return nil
}

func stopMissed(t *snapshot.Table, missed snapshot.PartitionOffsets) error {
	return t.Stopped(fmt.Sprintf("retention or compaction has removed records that it has not read, in %s. "+
		"So rows may be outdated, or may stay although their keys were deleted. The choice %s keeps these rows and continues; "+
		"%s removes all rows and builds the table from the records that the log has", missed.Describe(), snapshot.Accept, snapshot.Retranslate),
		snapshot.Retranslate, snapshot.Accept)
}

// checkKeys stops the table if the key of its source has changed. Otherwise it adds the next
// PropertyKeyLayouts and PropertySourceTables to the round's change.
func (u *upserter) checkKeys(ctx context.Context, t *snapshot.Table, round *upsert.Round, c *snapshot.Change) (doubts deviation.Doubts, _ error) {
	kept := t.Meta.Properties()
	layouts, conflict := round.CheckLayouts(kept[snapshot.PropertyKeyLayouts])
	sources, returned := round.CheckSources(kept[snapshot.PropertySourceTables], layouts)
	if conflict = cmp.Or(conflict, returned); conflict != nil && u.keysAccepted(round) {
		conflict = nil
	}
	// A round that stops counts nothing, so it must not note a truncate as reported.
	reason := ambiguousKeys(u.replaces, kept[snapshot.PropertyKeyLayouts], layouts)
	if conflict == nil && reason == "" {
		doubts = deviation.Doubts{Truncates: round.UnsureTruncates(sources), StaleRows: round.MayAddStaleRows(sources)}
	}
	next := ice.Properties{snapshot.PropertyKeyLayouts: layouts, snapshot.PropertySourceTables: sources.String(), snapshot.PropertyStopped: ""}
	next[snapshot.PropertySourceColumns] = round.CheckColumns(kept[snapshot.PropertySourceColumns])
	maps.DeleteFunc(next, func(key, value string) bool { return kept[key] == value })
	if conflict != nil {
		reason = strings.TrimSuffix(fmt.Sprintf("%v. So events may miss their rows, or replace others. For a right table, let Debezium take a "+
			"snapshot into a new topic. The choice %s continues, and keeps the rows of the old keys; %s", conflict, snapshot.Accept, reason), "; ")
	}
	if reason != "" {
		return doubts, u.stopForEvents(ctx, t, reason, next)
	}
	maps.Copy(c.Properties, next)
	return doubts, nil
}

// resolveMissed applies an operator's choice if the table has stopped for one of these reasons.
func (u *upserter) resolveMissed(ctx context.Context, choice snapshot.Resolution) (stopped bool, _ error) {
	t := u.tables.Main
	if u.stopped(t) == nil {
		return false, nil
	}
	if accept := u.accept; accept != nil {
		u.missed, u.accept = nil, nil
		return true, t.Commit(ctx, snapshot.SetProperties(accept)...)
	}
	if choice == snapshot.Retranslate {
		return true, history.Clear(ctx, t)
	}
	// Accept moves the offsets past the deleted records, and allows what compaction has removed so far.
	accept := &snapshot.Change{ID: t.Config.NewID(), To: maps.Clone(t.Offsets.Marks)}
	below := snapshot.PartitionOffsets{}
	var passed []translate.RangeResult
	for _, s := range t.Config.Sources() {
		p := s.ID().Partition
		o, err := s.Offsets()
		if err != nil {
			return true, fmt.Errorf("read offsets of partition %s: %w", s.ID(), err)
		}
		below[p] = o.HighWatermark
		if m, ok := accept.To[p]; ok && m.End < o.LogStart {
			passed = append(passed, translate.RangeResult{Partition: s.ID(), From: m.End, Lost: int64(o.LogStart - m.End)})
			accept.To[p] = snapshot.Mark{Start: m.Start, End: o.LogStart, Epoch: -1}
		}
	}
	if err := checkLost(u.cfg, passed); err != nil {
		return true, err
	}
	accept.Properties = ice.Properties{snapshot.PropertyCompacted: below.String()}
	return true, t.Attempt(ctx, accept)
}
