package commit

import (
	"context"
	"errors"
	"fmt"
	"slices"

	ice "github.com/apache/iceberg-go"

	"tidewater/catalog"
	"tidewater/iceberg/scan"
	"tidewater/internal/record"
)

// decided returns the offsets of partition p, from an offset on, that are in the dead-letter table
// although the topic's table has not passed them. A crash, or another committer, came between the
// two commits. These records are dead letters for good: translating them again could write them
// twice, or also as rows if the topic's schema has changed since.
func (c *Committer) decided(ctx context.Context, p int32, from record.Offset) (map[record.Offset]bool, error) {
	if c.dead == nil {
		return nil, nil
	}
	m, ok := c.dead.offsets.Marks[p]
	// Normally both tables end at the same offset, and nothing has to be read.
	if !ok || m.End <= from {
		return nil, nil
	}
	out := map[record.Offset]bool{}
	rows := scan.At(c.cfg.FS, c.dead.ident, c.dead.meta)
	err := rows.OffsetsBetween(ctx, p, int64(from), int64(m.End), func(offset int64) { out[record.Offset(offset)] = true })
	if err != nil {
		return nil, fmt.Errorf("read dead letters of partition %d: %w", p, err)
	}
	return out, nil
}

// Resolve applies an operator's choice for a stopped table: it commits offsets that match the main
// branch, or removes the rows of lost records, so that the committer can continue. The choice
// applies to the table and to its dead letters.
func (c *Committer) Resolve(ctx context.Context, choice Choice) error {
	// A pending round was made from the old offsets. The next round loads and checks everything again.
	c.pending, c.ready = nil, false
	if choice == Rebuild && c.cfg.External && c.main.meta != nil {
		c.external.abandoned = c.main.meta.TableUUID()
		return nil
	}
	// The topic has no table yet: the copy of its history has stopped.
	if h := &c.inheritance; h.stopped != nil {
		h.accepted = append(h.accepted, *h.stopped)
		return nil
	}
	if err := c.main.load(ctx); err != nil {
		return err
	}
	c.dead = nil
	dead := &table{cfg: &c.cfg, fs: c.cfg.FS}
	var stopped *StoppedError
	switch err := c.findDead(ctx, dead); {
	case err == nil:
		c.dead = dead
	case errors.Is(err, catalog.ErrNoTable): // it is made with the next round
	case errors.As(err, &stopped) && !c.cfg.Topic.deadLetters(): // as in prepareDead
	default:
		return err
	}
	reported, err := c.main.storedDivergence()
	if err != nil {
		return err
	}
	// The commits below replace the epochs, by which a divergence is found. Store it first.
	diverged, err := c.findDivergence(ctx)
	if err != nil {
		return err
	}
	if len(diverged) > 0 {
		byRestore, err := c.lostByRestore(ctx, diverged)
		if err != nil {
			return err
		}
		c.setRecovering(!byRestore)
		defer c.setRecovering(false)
	}
	// A rollback is resolved first. The table then stops again, so that no rows are removed before the
	// operator has read why.
	rolledBack := slices.ContainsFunc(c.tables(), func(t *table) bool { return t.checkAncestry() != nil })
	if len(diverged) > 0 && choice == Accept && !rolledBack {
		if diverged.exceeds(reported) {
			return unreported(stopDiverged(&c.main, diverged))
		}
		return c.removeDiverged(ctx, diverged)
	}
	if c.upserter.stopped(&c.main) != nil && !rolledBack && len(diverged) == 0 {
		return c.upserter.resolveMissed(ctx, choice)
	}
	for _, t := range c.tables() {
		// Only the old owner shows the next Resolve that a restore has caused the divergence.
		if err := t.resolve(ctx, choice, &change{snapshot: int64(c.cfg.Random() >> 1), sameOwner: len(diverged) > 0}); err != nil {
			return err
		}
	}
	return nil
}

func (c *Committer) setRecovering(on bool) {
	for _, t := range c.tables() {
		t.recovering = on
	}
}

// findDivergence compares the tables with all logs, and stores and returns where they diverge.
func (c *Committer) findDivergence(ctx context.Context) (divergence, error) {
	found, err := c.compareRestored(ctx)
	if err != nil {
		return nil, err
	}
	if err := c.compareAllElected(ctx, nil, found); err != nil {
		return nil, err
	}
	return c.storeDivergence(ctx, found)
}

// resolve commits the offsets that choice means for one table. c is a change without files.
func (t *table) resolve(ctx context.Context, choice Choice, c *change) error {
	// Only the other one of the two tables was changed. The rows of this one are complete: do not
	// write them again.
	if t.checkAncestry() == nil && choice == Retranslate {
		return nil // this one never stopped
	}
	c.to = map[int32]Mark{}
	switch choice {
	case Accept:
		// The offsets are right, whatever rows the table has.
	case Retranslate:
		// The rows are right. Continue where the table was when it had them.
		reached, err := reached(ctx, t)
		if err != nil {
			return err
		}
		// The log may have lost the last truncate. So the table keeps it, and applies it again.
		if at := TruncatedAt(t.meta); at.String() != truncatedIn(t, t.meta.CurrentSnapshot()) {
			at.Due = true
			c.properties = ice.Properties{PropertyTruncated: at.String()}
		}
		for p, m := range t.offsets.Marks {
			// A partition that the table had not reached is translated from its start. Offsets only go
			// back: the log may have other records above them.
			c.to[p] = Mark{Start: m.Start, End: min(max(reached[p], m.Start), m.End), Epoch: -1}
		}
	default:
		return fmt.Errorf("resolve table %s: %q is no choice: use %s or %s", t.ident, choice, Retranslate, Accept)
	}
	return t.attempt(ctx, c)
}
