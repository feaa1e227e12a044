package commit

import (
	"context"
	"errors"
	"fmt"

	ice "github.com/apache/iceberg-go"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
)

// prepare creates the tables or adapts their schemas, and checks them against the log.
func (c *Committer) prepare(ctx context.Context) error {
	spec, err := parseSpec(c.cfg.Topic.PartitionSpec)
	if err != nil {
		return c.tables.Main.Stopped(err.Error())
	}
	// The tables stay unloaded meanwhile, so that retention keeps all records.
	if err := c.history.Inherit(ctx); err != nil {
		return err
	}
	if c.cfg.External {
		// The choice of a name lists the namespace.
		if err := c.cfg.EnsureNamespace(ctx); err != nil {
			return err
		}
		if err := c.external.choose(ctx); err != nil {
			return err
		}
	}
	if err := c.prepareMain(ctx, spec); err != nil {
		return err
	}
	if id := c.tables.Main.Meta.TableUUID(); id != c.prepared {
		c.history.Reset()
		c.prepared, c.evolver.wanted = id, nil
	}
	if err := c.prepareDead(ctx); err != nil {
		return err
	}
	if err := c.upserter.checkEditsAndLog(ctx, c.history); err != nil {
		return err
	}
	return c.replay.finish(ctx)
}

// deadLetters reports whether records that do not fit are kept in a table of their own. A mode that
// fits all values needs that table only after a record over a limit of mode.NewRows.
func (c *Committer) deadLetters() bool {
	return c.cfg.Topic.Invalid == translate.DeadLetter && (c.hasLetters || !c.cfg.Topic.Rows().FitsAll())
}

// prepareDead loads or creates the table of dead letters. It loads an existing one even if the
// topic no longer makes dead letters: after a crash that table may be ahead of the topic's table
// (findDecided).
func (c *Committer) prepareDead(ctx context.Context) error {
	c.tables.Dead = nil
	letters := &snapshot.Table{Config: c.tables.Config}
	err := c.tables.FindDead(ctx, letters)
	var stopped *snapshot.StoppedError
	none := errors.Is(err, catalog.ErrNoTable)
	switch {
	case none && c.cfg.Topic.DeadOnDemand && !c.hasLetters:
		return nil
	// The topic needs the table, and has none. If an earlier topic's dead letters have its name, they
	// are renamed first.
	case c.deadLetters() && none:
		free, errRoom := c.tables.FreeDeadName(ctx)
		if errRoom != nil {
			return errRoom
		}
		if free {
			letters.Ident = snapshot.DeadIdent(c.tables.Main.Ident)
		}
		err = c.create(ctx, letters, columns.DeadLetterSchema(), nil)
	case !c.deadLetters() && (none || errors.As(err, &stopped)):
		return nil // no table of dead letters, or an unusable one: the topic makes none now, so that stops nothing
	}
	if err != nil {
		return err
	}
	c.tables.Dead = letters
	if !c.deadLetters() {
		return nil
	}
	if err := letters.CheckAncestry(); err != nil {
		return err
	}
	return evolve(ctx, letters, columns.DeadLetterValue())
}

// prepareMain loads or creates the topic's table.
func (c *Committer) prepareMain(ctx context.Context, spec specText) error {
	err := c.tables.Main.Load(ctx)
	var taken *snapshot.NameTakenError
	// A table of an earlier topic may have the name. It is renamed, and this topic gets a new table.
	if errors.As(err, &taken) {
		if err := c.tables.FreeName(ctx, taken); err != nil {
			return err
		}
		err = c.tables.Main.Load(ctx)
	}
	if err == nil {
		err = c.tables.Main.CompleteSwitch(ctx)
	}
	if err == nil {
		err = c.upserter.replaceIfUnlike(ctx)
	}
	if errors.Is(err, catalog.ErrNoTable) {
		var sc *ice.Schema
		if sc, err = c.evolver.firstSchema(c.cfg.Topic.Mode); err == nil {
			err = c.create(ctx, c.tables.Main, sc, spec)
		}
	}
	// An existing table is used only if its snapshots match its offsets. Each commit checks this again
	// (apply); here it saves a round of work.
	if err == nil {
		err = c.tables.Main.CheckAncestry()
	}
	if err == nil {
		err = adapt(ctx, c.tables.Main, c.cfg.Topic)
	}
	if err != nil {
		return err
	}
	return evolve(ctx, c.tables.Main, c.cfg.Topic.Mode.Columns())
}

// create creates a table and loads it.
func (c *Committer) create(ctx context.Context, t *snapshot.Table, sc *ice.Schema, spec specText) error {
	// A topic that was deleted must not get its table again.
	if err := c.cfg.MayWrite(ctx, t.Ident); err != nil {
		return fmt.Errorf("create table %s: %w", t.Ident, err)
	}
	if !c.cfg.External { // else prepare has done it
		if err := c.cfg.EnsureNamespace(ctx); err != nil {
			return err
		}
	}
	var properties ice.Properties
	if t == c.tables.Main {
		properties = c.cfg.Topic.tableProperties()
		c.external.announce(properties)
	}
	// Only here must sc have the columns of spec. Later the topic's schema may drop them, and they stay
	// in the table.
	bound, err := spec.bind(sc)
	if err != nil && !c.cfg.Topic.Mode.ColumnsFromValues() {
		return t.Stopped(err.Error())
	} else if err != nil {
		// The values bring the columns, so find these in the first values of the log.
		if sc, bound, err = firstColumns(ctx, &c.cfg, t, sc, spec); err != nil {
			return err
		}
	}
	err = t.Create(ctx, sc, bound, properties)
	// Another committer of the topic may have created the table at the same time, or the reply was
	// lost. In both cases the table exists, and load checks whose it is.
	if err != nil && !errors.Is(err, catalog.ErrExists) && !errors.Is(err, catalog.ErrUnknown) {
		return err
	}
	// If there is no table after all, the catalog's first answer says why.
	if errLoad := t.Load(ctx); err == nil || !snapshot.NoTable(errLoad) {
		return errLoad
	}
	return err
}
