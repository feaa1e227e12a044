package commit

import (
	"context"
	"errors"
	"fmt"

	"tidewater/catalog"
	"tidewater/iceberg/deviation"
	"tidewater/iceberg/snapshot"
	"tidewater/iceberg/translate"
	"tidewater/internal/record"
)

// decided returns the offsets of partition p, from an offset on, that are in the dead-letter table
// although the topic's table has not passed them. A crash, or another committer, came between the
// two commits. These records are dead letters for good: translating them again could write them
// twice, or also as rows if the topic's schema has changed since.
func (c *Committer) decided(ctx context.Context, p int32, from record.Offset) (translate.OffsetSet, error) {
	if c.tables.Dead == nil {
		return nil, nil
	}
	m, ok := c.tables.Dead.Offsets.Marks[p]
	// Normally both tables end at the same offset, and nothing has to be read.
	if !ok || m.End <= from {
		return nil, nil
	}
	out := translate.OffsetSet{}
	rows := c.tables.Dead.Rows()
	err := rows.OffsetsBetween(ctx, p, int64(from), int64(m.End), func(offset int64) { out.Add(record.Offset(offset)) })
	if err != nil {
		return nil, fmt.Errorf("read dead letters of partition %d: %w", p, err)
	}
	return out, nil
}

// Resolve applies an operator's choice for a stopped table: it commits offsets that match the main
// branch, or removes the rows of lost records, so that the committer can continue. The choice
// applies to the table and to its dead letters.
func (c *Committer) Resolve(ctx context.Context, choice snapshot.Resolution) error {
	if choice.ForRunningTable() && choice != snapshot.AcceptEdits {
		return c.resolveRunning(ctx, choice)
	}
	// A pending round was made from the old offsets. The next round loads and checks everything again.
	c.pending, c.ready = nil, false
	// The old table stays as it is. The next round creates one with the next number.
	if choice == snapshot.Rebuild && c.cfg.External && c.tables.Main.Meta != nil {
		c.external.abandoned = c.tables.Main.Meta.TableUUID()
		return nil
	}
	// The topic has no table yet: the copy of its history has stopped.
	if choice != snapshot.AcceptEdits && c.history.AcceptCopy() {
		return nil
	}
	// The choice applies to the tables as they are now, and not as they were when they stopped.
	if err := c.tables.Main.Load(ctx); err != nil {
		return err
	}
	c.tables.Dead = nil
	dead := &snapshot.Table{Config: c.tables.Config}
	var stopped *snapshot.StoppedError
	switch err := c.tables.FindDead(ctx, dead); {
	case err == nil:
		c.tables.Dead = dead
	case errors.Is(err, catalog.ErrNoTable): // it is made with the next round
	case errors.As(err, &stopped) && !c.deadLetters(): // as in prepareDead
	default:
		return err
	}
	if choice == snapshot.AcceptEdits {
		c.upserter.indexed = tableVersion{}
		return deviation.AcceptEdits(ctx, c.tables)
	}
	if err := c.upserter.checkEdits(ctx); err != nil {
		return err
	}
	if err := deviation.RequireAccepted(c.tables); err != nil {
		return fmt.Errorf("%w: %w", snapshot.ErrNoResolution, err)
	}
	return c.history.Resolve(ctx, choice, c.upserter.resolveMissed)
}

// resolveRunning applies a choice about the deviations of a table.
func (c *Committer) resolveRunning(ctx context.Context, choice snapshot.Resolution) error {
	t := c.tables.Main
	switch {
	case c.cfg.Topic.Upsert == nil:
		return fmt.Errorf("%w: only a table with one row per key needs %s, and %s has a row for each record", snapshot.ErrNoResolution, choice, t.Ident)
	case !c.ready || c.pending != nil:
		return fmt.Errorf("%w: %s does not exist yet, or its last commit failed; see 'tidewater cluster status'", ErrNotReady, t.Ident)
	}
	c.ready = false // the reply may be lost, so the next round loads the table
	if choice != snapshot.ResetPositions {
		return c.deviations.Accept(ctx, choice)
	}
	truncates := snapshot.TruncatedAt(t.Meta)
	if err := truncates.Reset(endsOf(t)); err != nil {
		return fmt.Errorf("%w: table %s: %w", snapshot.ErrNoResolution, t.Ident, err)
	}
	// A snapshot has the reset, so that it goes back with the table.
	return t.Attempt(ctx, &snapshot.Change{ID: c.cfg.NewID(), Properties: map[string]string{snapshot.PropertyTruncated: truncates.String()}})
}
