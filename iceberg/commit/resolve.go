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

// decidedWordsMax limits the sets Decided of one round to about 5 MiB.
const decidedWordsMax = 1 << 18

// findDecided sets r.Decided to the offsets that are in the dead-letter table although the topic's
// table has not passed them. A crash, or another committer, came between the two commits. These
// records are dead letters for good: translating them again could write them twice, or also as rows
// if the topic's schema has changed since. It shortens r until the set fits in wordsMax.
func (c *Committer) findDecided(ctx context.Context, r *translate.Range, wordsMax int) error {
	if c.tables.Dead == nil {
		return nil
	}
	p := r.Source.ID().Partition
	m, ok := c.tables.Dead.Offsets.Marks[p]
	// Normally both tables end at the same offset, and nothing has to be read.
	if !ok || m.End <= r.From {
		return nil
	}
	r.Decided = translate.OffsetSet{}
	err := c.tables.Dead.Rows().OffsetsBetween(ctx, p, int64(r.From), int64(m.End), func(offset int64) {
		if record.Offset(offset) < r.To {
			r.Decided.Add(record.Offset(offset))
		}
		for len(r.Decided) > max(wordsMax, 2) {
			// The new end may be inside a transaction. The dead-letter table has passed only those whose
			// markers are uploaded.
			r.To = r.From + (min(r.To, m.End)-r.From)/2
			r.Marked = max(r.Marked, r.To)
			r.Decided.DropWordsAbove(r.To)
		}
	})
	if err != nil {
		return fmt.Errorf("read dead letters of partition %d: %w", p, err)
	}
	return nil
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
