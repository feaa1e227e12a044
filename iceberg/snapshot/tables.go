package snapshot

import (
	"context"
	"errors"
	"fmt"

	icetable "github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/internal/record"
)

// Tables are the two tables of a topic.
type Tables struct {
	Config *Config
	// Main has the rows. It is never nil, but may not be loaded.
	Main *Table
	// Dead has the dead letters. It is nil while the topic has made none.
	Dead *Table
}

// NewTables returns the tables of a topic, of which none is loaded.
func NewTables(cfg *Config) *Tables { return &Tables{Config: cfg, Main: cfg.Table(cfg.Ident)} }

// All returns the topic's table and, if there is one, its dead-letter table.
func (ts *Tables) All() []*Table {
	if ts.Dead == nil {
		return []*Table{ts.Main}
	}
	return []*Table{ts.Main, ts.Dead}
}

// NameTakenError reports that a table of that name exists, and is not this topic's. It does not
// keep that table's metadata, because an idle table can keep its last error.
type NameTakenError struct {
	ident       catalog.Ident
	table       uuid.UUID
	deadLetters bool           // it has the columns of a dead-letter table
	owner       record.TopicID // zero if it is not made from a topic
}

func nameTaken(ident catalog.Ident, meta icetable.Metadata, owner record.TopicID) error {
	return &NameTakenError{ident, meta.TableUUID(), columns.OfDeadLetters(meta.Schemas()), owner}
}

func (e *NameTakenError) Error() string {
	if e.owner.IsZero() {
		return fmt.Sprintf("table %s is no topic's", e.ident)
	}
	return fmt.Sprintf("table %s belongs to topic %s", e.ident, e.owner)
}

// FreeName renames the table that has this topic's name, so that the topic starts with an empty
// one. That table may be of an earlier topic with the same name, which also has dead letters. Or it
// may be the dead letters of another topic: those of "orders" have the name of a topic
// "orders__dlq".
func (ts *Tables) FreeName(ctx context.Context, taken *NameTakenError) error {
	if ts.Config.External {
		return taken // it has just been created; the next round chooses another name
	}
	// A table that Tidewater did not create is never renamed.
	if taken.owner.IsZero() {
		return ts.Main.Stopped("it exists and was not made by this broker (no property " + PropertyOffsets +
			"): drop or rename it, or give the topic another namespace")
	}
	if !taken.deadLetters {
		// Rename its dead letters first. If a crash follows, the next attempt finds the table here again,
		// and continues.
		dead := ts.Config.Table(DeadIdent(taken.ident))
		var letters *NameTakenError
		switch err := dead.Load(ctx); {
		case errors.As(err, &letters):
			// The dead letters of a third topic stay.
			if letters.owner != taken.owner {
				break
			}
			if err := ts.setAside(ctx, letters); err != nil {
				return err
			}
		case err != nil && !catalog.Unusable(err):
			return err
		case err == nil && ts.Dead != nil && ts.Dead.Ident.String() == dead.Ident.String():
			// These are this topic's letters. From now on only the new metadata count against the memory.
			if err := ts.Dead.Set(dead.Meta); err != nil {
				return err
			}
		}
	}
	return ts.setAside(ctx, taken)
}

// setAside renames a table of another topic.
//
// This broker may be cut off from the others. Then this topic may have been deleted, and the table
// may be the one of its successor. So first the cluster's newest state must confirm that this topic
// exists and that the owner does not need the name. The rename names the table's UUID: it has no
// effect on a table that gets the name after that check.
func (ts *Tables) setAside(ctx context.Context, taken *NameTakenError) error {
	// Without the cluster's state an operator has to decide.
	if ts.Config.MayHave == nil {
		return ts.Main.Stopped(taken.Error() + ": rename it")
	}
	if err := ts.Config.MayHave(ctx, taken.ident, taken.owner); err != nil {
		return fmt.Errorf("%w, which may need it: %w", taken, err)
	}
	var err error
	// The short name may exist already; then try the one with the whole id.
	for _, to := range AsideNames(taken.ident, taken.owner) {
		err = ts.Config.Catalog.RenameTable(ctx, taken.ident, to, taken.table)
		if err == nil {
			ts.Config.Log.Info("renamed the table of another topic that had this topic's table name", "table", taken.ident.String(), "to", to.String(),
				"owner", taken.owner.String(), "topic", ts.Config.Owner.Topic.String())
		}
		if !errors.Is(err, catalog.ErrExists) {
			break
		}
	}
	if errors.Is(err, catalog.ErrNoTable) {
		return nil // another committer of this topic has renamed it
	}
	return err
}

// FreeDeadName makes the first name for dead letters free if the dead letters of an earlier
// topic have it. It reports whether the name is free. Any other table keeps the name, and the dead
// letters get another one.
func (ts *Tables) FreeDeadName(ctx context.Context) (free bool, err error) {
	first := ts.Config.Table(DeadIdent(ts.Main.Ident))
	var taken *NameTakenError
	// Only the dead letters of another topic are renamed. If there is no table, the name is free.
	if err := first.Load(ctx); !errors.As(err, &taken) || ts.Config.External || taken.owner.IsZero() || !taken.deadLetters {
		return errors.Is(err, catalog.ErrNoTable) && !errors.Is(err, catalog.ErrView), nil
	}
	return true, ts.setAside(ctx, taken)
}

// FindDead loads the topic's dead letters into t. If there are none, the error is
// catalog.ErrNoTable, and t has the first name that is free.
func (ts *Tables) FindDead(ctx context.Context, t *Table) error {
	var free []catalog.Ident
	// Look at all names before deciding that there is none: the table may have been renamed.
	for _, name := range DeadNames(ts.Main.Ident, ts.Config.Owner.Topic) {
		t.Ident = name
		err := t.Load(ctx)
		var taken *NameTakenError
		switch {
		case errors.Is(err, catalog.ErrView):
		case errors.Is(err, catalog.ErrNoTable):
			free = append(free, name)
		// Found, or an error that says nothing about the other names.
		case !errors.As(err, &taken):
			return err
		}
	}
	if len(free) == 0 {
		return ts.Main.Stopped("other tables or views have all names that its dead letters could have: rename " + DeadIdent(ts.Main.Ident).String())
	}
	t.Ident = free[0]
	return fmt.Errorf("load dead letters of %s: %w", ts.Config.Ident, catalog.ErrNoTable)
}
