package commit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/catalog"
)

// The catalog refuses a commit that is invalid, for example because the table's metadata would be
// too large. The same commit then fails for ever, and each attempt leaves files behind. So the
// table stops, and the committer sends nothing until a user has changed the table or the topic.

const (
	// refusalsMax rounds in a row stop the table. The first may have begun with outdated metadata.
	refusalsMax = 3
	// refusedPause is when a stopped table is tried again without a change. The cause may be a clock.
	refusedPause = time.Hour
)

// catalogRefusals is the state of a committer whose last rounds the catalog has refused.
type catalogRefusals struct {
	rounds int
	// stop is set from refusalsMax rounds on, with the time and the version of the tables then.
	stop    error
	at      time.Time
	version string
}

// tablesVersion returns a text that changes with each commit to one of the topic's tables.
func tablesVersion(ctx context.Context, c *Committer) (version string) {
	for _, t := range c.tables.All() {
		if got, err := c.cfg.Catalog.LoadTable(ctx, t.Ident); err == nil {
			version += got.MetadataLocation + "\n"
			// Only the newest metadata count as memory, and no round may get as far as the dead letters.
			if t == c.tables.Dead && !c.ready && c.pending == nil {
				_ = t.Set(got.Metadata) // prepareDead reports the error
			}
		}
	}
	return version
}

// check returns the stop as long as nothing has changed.
func (r *catalogRefusals) check(ctx context.Context, c *Committer) error {
	if r.stop == nil || c.next == nil && c.cfg.Now().Sub(r.at) < refusedPause && tablesVersion(ctx, c) == r.version {
		return r.stop
	}
	// New properties wait for the pending round, which would never end. The table's offsets show
	// whether an earlier attempt was applied.
	if r.stop = nil; c.next != nil {
		c.pending = nil
	}
	return nil
}

// note counts the result of a round, and returns the error to report for it.
func (r *catalogRefusals) note(ctx context.Context, c *Committer, err error) error {
	if !errors.Is(err, catalog.ErrInvalid) {
		*r = catalogRefusals{}
		return err
	}
	// Snapshots normally expire after a commit. Here they may be what keeps the commit from fitting.
	if c.tables.Main.Meta != nil && c.tables.Main.Load(ctx) == nil && c.tables.Main.CheckAncestry() == nil {
		_ = c.maintainer.Expire(ctx) // the round's error says more
	}
	if r.rounds++; r.rounds < refusalsMax {
		return err
	}
	r.at, r.version = c.cfg.Now(), tablesVersion(ctx, c)
	r.stop = c.tables.Main.Stopped(fmt.Sprintf("the catalog refuses its commit: %v. "+
		"The table continues when a change of the table or of the topic's properties removes the cause", err))
	return r.stop
}
