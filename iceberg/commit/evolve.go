package commit

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	ice "github.com/apache/iceberg-go"
	icetable "github.com/apache/iceberg-go/table"

	"tidewater/iceberg/columns"
	"tidewater/iceberg/mode"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/limit/turns"
)

// evolve adds the columns that the table lacks for values of that type, by a commit of its own. A
// conflict is left to the next round.
func evolve(ctx context.Context, t *snapshot.Table, value *columns.Type) error {
	return reshape(ctx, t, func(current *ice.Schema, lastColumnID int) (*ice.Schema, bool, error) {
		return columns.Evolve(current, lastColumnID, value, t.PartitionNames())
	})
}

// forbidsNulls reports whether an engine has made a column required that records may leave null.
// A commit that is repeated after a conflict takes over such a schema, and only prepare repairs it.
func (c *Committer) forbidsNulls() bool {
	return columns.CheckNulls(c.tables.Main.Meta.CurrentSchema(), c.cfg.Topic.Mode.Columns()) != nil
}

// evolveFactor is about the memory that a change of a schema takes for each byte of columns.Weight.
// Most of it is indexes of the full names.
const evolveFactor = 8

// addTypes gives the table the columns of these types of values. One that does not fit beside
// those before it is passed over: its values will be dead letters.
func addTypes(ctx context.Context, t *snapshot.Table, types []*columns.Type) error {
	if len(types) == 0 {
		return nil
	}
	// A few small records can make a schema heavy, and it counts as metadata only after the commit.
	var memory turns.Reservation
	defer memory.Release()
	var errWait error
	err := reshape(ctx, t, func(current *ice.Schema, lastColumnID int) (*ice.Schema, bool, error) {
		wide, partitions := false, t.PartitionNames()
		for _, value := range types {
			next, changed, err := columns.Evolve(current, lastColumnID, value, partitions)
			if err == nil && changed {
				current, wide = next, true
				lastColumnID = max(lastColumnID, columns.HighestFieldID(next))
				if errWait = memory.Grow(ctx, evolveFactor*columns.Weight(next)); errWait != nil {
					return nil, false, nil
				}
			}
			if errWait = turns.JobOf(ctx).Compute(ctx); errWait != nil {
				return nil, false, nil
			}
		}
		return current, wide, nil
	})
	return cmp.Or(errWait, err)
}

// reshape commits the schema that evolved returns for the table's, if that is another.
func reshape(ctx context.Context, t *snapshot.Table, evolved func(current *ice.Schema, lastColumnID int) (*ice.Schema, bool, error)) error {
	want, changed, err := evolved(snapshot.Schema(t.Meta), lastFieldID(t.Meta))
	if err != nil {
		return t.Stopped(err.Error())
	}
	if !changed {
		return nil
	}
	requirements := append(t.Requirements(), icetable.AssertLastAssignedFieldID(t.Meta.LastColumnID()))
	err = t.Send(ctx, requirements, append(setSchema(t.Meta, want), renameNotice(t, want)...))
	if err != nil && snapshot.Undecided(err) {
		if errLoad := t.Load(ctx); errLoad != nil {
			return errLoad
		}
		if _, changed, _ = evolved(snapshot.Schema(t.Meta), lastFieldID(t.Meta)); !changed {
			return nil
		}
	}
	return err
}

// lastFieldID returns the highest id that a table has used. The library does not raise
// last-column-id for a schema with an empty struct.
func lastFieldID(meta icetable.Metadata) int {
	last := meta.LastColumnID()
	for _, sc := range meta.Schemas() {
		last = max(last, columns.HighestFieldID(sc))
	}
	return last
}

// renameNotice returns a notice if the next schema adds a column for a field whose first column a
// user has renamed. Queries of the new name would otherwise get nulls without a warning.
func renameNotice(t *snapshot.Table, next *ice.Schema) []icetable.Update {
	// Without the history, Splits finds only changed types.
	known := map[string]bool{}
	for _, split := range slices.Concat(columns.Splits(snapshot.Schema(t.Meta), t.Meta.Schemas()), columns.Splits(next, nil)) {
		known[split[0]] = true
	}
	for _, split := range columns.Splits(next, t.Meta.Schemas()) {
		if !known[split[0]] {
			return []icetable.Update{notify(t, fmt.Sprintf("column %q was renamed, but records still have its old name, so their values go to column %q. "+
				"Rename the field in the producers, or run 'tidewater table rebuild' and use a view for the new name", split[0], split[1]))}
		}
	}
	return nil
}

// setSchema gives a schema its id, and returns the updates that make it the current one.
func setSchema(meta icetable.Metadata, sc *ice.Schema) []icetable.Update {
	notes := icetable.NewSetPropertiesUpdate(ice.Properties{snapshot.PropertyColumnNotes: columns.Notes(sc)})
	sent := columns.WithComments(sc, meta.CurrentSchema(), snapshot.ColumnNotes(meta))
	for _, s := range meta.Schemas() {
		// Iceberg's Java library does not add an equal schema again, and then refuses the id -1.
		if s.Equals(sent) {
			sc.ID = s.ID
			return []icetable.Update{icetable.NewSetCurrentSchemaUpdate(s.ID), notes}
		}
		sc.ID = max(sc.ID, s.ID+1)
	}
	sent.ID = sc.ID
	add := schemaAddition{icetable.NewAddSchemaUpdate(sent), sent, max(meta.LastColumnID(), columns.HighestFieldID(sent))}
	return []icetable.Update{add, icetable.NewSetCurrentSchemaUpdate(-1), notes}
}

// schemaAddition is the update add-schema with last-column-id. The specification has made that
// field optional, but Nessie 0.99 requires it.
type schemaAddition struct {
	icetable.Update
	schema       *ice.Schema
	lastColumnID int
}

// MarshalJSON is for a catalog in another process.
func (a schemaAddition) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]any{"action": a.Action(), "schema": a.schema, "last-column-id": a.lastColumnID})
}

// schemaEvolver changes the columns of the topic's table when values require it.
type schemaEvolver struct {
	translator *translate.Translator
	wanted     []*columns.Type // types of values for which the table has no columns yet
	// retyped: no retyping was due when the table was last checked, since it was prepared.
	// retypedAt was main's head then.
	retyped   bool
	retypedAt int64
	notice    Notice
	// replaces is the old table, if the committer is that of a rebuild.
	replaces icetable.Metadata
}

// firstSchema returns the schema for a new table.
func (e *schemaEvolver) firstSchema(m mode.Mode) (*ice.Schema, error) {
	sc := columns.TableSchema(m.Columns())
	if e.replaces == nil || !m.ColumnsFromValues() {
		return sc, nil
	}
	return columns.WithWidest(sc, snapshot.Schema(e.replaces))
}

// addColumns gives the table the columns before which the last round has stopped. That is a commit
// of its own, so that the schema has them before any file does.
func (e *schemaEvolver) addColumns(ctx context.Context, t *snapshot.Table, topic *Topic) error {
	for _, one := range e.wanted {
		spec, _ := parseSpec(topic.PartitionSpec) // applyLayout reports the error
		spec.declareTimes(one, "")
	}
	if err := addTypes(ctx, t, e.wanted); err != nil {
		return err
	}
	// The check reads manifests. Only a start, new columns or an engine's rows can make it necessary.
	if !e.retyped || len(e.wanted) > 0 || mayRetype(t, e.retypedAt) {
		if err := retype(ctx, t, e.translator); err != nil {
			return err
		}
	}
	grown := len(e.wanted) > 0
	e.wanted, e.retyped, e.retypedAt = nil, true, snapshot.Head(t.Meta)
	if grown && topic.Mode.Columns().Overflow && (columns.Full(t.Meta.CurrentSchema()) || mode.Settled(t.Meta.Schemas())) {
		text := "some new fields go to the column " + columns.ColumnOverflow + ", because the table has too many columns, or has changed them too often. " +
			"Check whether a producer uses ids as the names of fields"
		if err := t.Commit(ctx, notify(t, text)); err != nil {
			return err
		}
	}
	e.notice = noticeOf(t.Meta)
	return nil
}
