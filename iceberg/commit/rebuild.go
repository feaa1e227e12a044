package commit

import (
	"context"
	"errors"
	"fmt"
	"time"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/maintain"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/phrase"
	"tidewater/internal/record"
)

// A rebuild has a second Committer fill new tables from the log (docs/decisions/0066). Its work
// runs next to the rounds, as that of a merge does:
//
//	rounds   plan   round  round   collect   plan  …  plan: check, catch up, switch
//	          │                       ▲
//	work      └► one round, compare ──┘
//
// The new table never passes the offsets that the old one had at the plan. So the two meet at equal
// offsets, for the comparison of their rows (rebuild_losses.go) and for the switch
// (snapshot/switch.go). A property of the old table says that the rebuild runs (rebuild_state.go),
// and the new table's offsets say how far it is. So any committer continues it.

const (
	// finalRoundsMax bounds the rounds of the new table for which readers wait before the switch.
	finalRoundsMax = 3
	// rebuildRetry is the pause after a failure, or after work without progress.
	rebuildRetry = time.Second
)

// rebuilder is the part of a committer that rebuilds its table. Only the committer's caller uses
// it.
type rebuilder struct {
	c *Committer
	// active: the table may have a rebuildState. noticed is the last one that the rounds have seen.
	active  bool
	noticed string
	build   *tableBuild
	// What follows was collected from the last work.
	ends         map[int32]snapshot.Mark
	found        []rebuildLoss
	report       maintain.Rebuild
	failingSince time.Time
}

// due reports whether plan has anything to do. It does no I/O.
func (r *rebuilder) due() bool {
	if meta := r.c.tables.Main.Meta; meta != nil && r.c.cfg.Point != nil {
		text := meta.Properties()[snapshot.PropertyRebuild]
		r.active, r.noticed = r.active || text != "" && text != r.noticed, text
	}
	return r.active
}

// reset forgets the build. No work may be running.
func (r *rebuilder) reset(active bool) {
	if r.build != nil {
		r.build.next.upserter.close()
	}
	*r = rebuilder{c: r.c, active: active, noticed: r.noticed}
}

// request does JobRebuild and JobCancelRebuild. It only changes the state; work may be running.
func (r *rebuilder) request(ctx context.Context, job maintain.Job) (report maintain.Rebuild, _ error) {
	cfg := &r.c.cfg
	if cfg.Point == nil {
		return report, fmt.Errorf("%w: an external catalog cannot replace table %s in one step; drop or rename it there, "+
			"and the topic gets a new one from its log", maintain.ErrInvalidJob, cfg.Ident)
	}
	old, err := loadOldTables(ctx, cfg)
	if catalog.Unusable(err) {
		return report, fmt.Errorf("%w: %w; see 'tidewater cluster status'", ErrNotReady, err)
	} else if err != nil {
		return report, err
	}
	next, found := old.state, []rebuildLoss(nil)
	if next.ID != "" && r.build != nil && r.build.id == next.ID {
		report, found = r.report, r.found
	}
	losses, err := old.knownLosses()
	if err != nil && job.Kind == maintain.JobRebuild {
		return report, err
	}
	losses = append(losses, found...)
	if _, id := snapshot.Rebuilt(old.Main.Meta); id != "" {
		report.Replaced = snapshot.ReplacedIdent(cfg.Ident, id).String()
	}
	report.Running, report.Losses = next.ID != "", unaccepted(losses, next.Accepted)
	switch {
	case job.DryRun:
		return report, nil
	case job.Kind == maintain.JobCancelRebuild && !report.Running:
		return report, fmt.Errorf("%w: table %s is not being rebuilt", maintain.ErrInvalidJob, cfg.Ident)
	case job.Kind == maintain.JobCancelRebuild:
		next = next.cancelled()
	case len(report.Losses) > 0 && !job.AcceptLosses:
		return report, nil
	default:
		if err := r.checkMatched(old); err != nil {
			return report, err
		}
		if next.Accepted, report.Accepted = keysOf(losses), report.Losses; !report.Running {
			next = next.restarted(cfg)
		}
	}
	r.active, r.report.Losses, r.report.Failure = true, nil, "" // also if the reply is lost
	report.Running, report.Losses, report.Failure = next.ID != "", nil, ""
	return report, old.store(ctx, next)
}

// checkMatched returns an error if the old table may have other records than the log at the same
// offsets. The comparison would not notice that their rows are lost.
func (r *rebuilder) checkMatched(old *oldTables) error {
	if old.Main.Meta.Properties()[snapshot.PropertyDiverged] != "" || old.Main.Restored() && !r.c.ready {
		return fmt.Errorf("%w: the log may have lost records that table %s has; first do what 'tidewater cluster status' says. "+
			"If only a rebuild helps, rename the table with an engine: the topic then gets a new one from its log", ErrNotReady, old.Main.Ident)
	}
	return nil
}

// plan returns the build whose work is next, or nil if the rebuild has ended. It makes the switch
// when that is due. Call collect after the work, and before the next plan.
func (r *rebuilder) plan(ctx context.Context) (*tableBuild, error) {
	old, err := loadOldTables(ctx, &r.c.cfg)
	if err == nil {
		old, err = old.unsealed(ctx, &r.c.cfg)
	}
	if err == nil {
		err = r.renew(ctx, old)
	}
	if snapshot.NoTable(err) || err == nil && old.state.ID == "" {
		r.reset(false)
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	if r.build == nil || r.build.id != old.state.ID {
		r.reset(true)
		if r.build, err = newTableBuild(r.c.cfg, old.state.ID); err != nil {
			return nil, err
		}
	}
	b := r.build
	b.old, b.next.upserter.replaces = old, old.Main
	if err := r.checkLosses(old); err != nil || !b.near || len(r.report.Losses) > 0 {
		return b, err
	}
	b.near = false // after a failure, work comes first
	// The old table gets no rows meanwhile, because this is its committer's turn.
	for range finalRoundsMax {
		if err := b.round(ctx); err != nil {
			return nil, err
		}
		if b.reached() {
			return r.switchTo(ctx, b)
		}
	}
	return b, nil
}

// renew cancels a rebuild from before a restore, restarts one for other properties of the topic,
// and drops the tables that these leave.
func (r *rebuilder) renew(ctx context.Context, old *oldTables) (err error) {
	cfg := &r.c.cfg
	switch s := old.state; {
	case s.ID == "":
	case s.Incarnation != cfg.Owner.Incarnation:
		cfg.Log.Warn("cancelling a rebuild from before a restore; run 'tidewater table rebuild' again", "table", cfg.Ident.String())
		err = old.store(ctx, s.cancelled())
	case s.Layout != cfg.Topic.layout():
		if err = r.checkLayout(ctx); err == nil {
			err = old.store(ctx, s.restarted(cfg))
		}
	}
	s := old.state
	if err != nil || s.Discard == "" {
		return err
	}
	if err := cfg.DiscardRebuild(ctx, s.Discard); err != nil {
		return err
	}
	s.Discard = ""
	return old.store(ctx, s)
}

// checkLayout returns an error unless this committer has the topic's newest properties.
func (r *rebuilder) checkLayout(ctx context.Context) error {
	newest, err := r.c.cfg.NewestTopic(ctx)
	if err == nil && newest.layout() != r.c.cfg.Topic.layout() {
		return errors.New("the table has not got the topic's new properties yet")
	}
	return err
}

// checkLosses updates the losses in the report.
func (r *rebuilder) checkLosses(old *oldTables) error {
	losses, err := old.knownLosses()
	if err != nil {
		return err
	}
	r.report.Losses = unaccepted(append(losses, r.found...), old.state.Accepted)
	return r.checkMatched(old)
}

// switchTo replaces the topic's tables by those of a build that has reached them. It returns the
// build if that has to continue instead.
func (r *rebuilder) switchTo(ctx context.Context, b *tableBuild) (*tableBuild, error) {
	c, old, next := r.c, b.old, b.next.tables
	b.next.ready = false
	err := errors.Join(r.checkLayout(ctx), loadDead(ctx, next))
	if err == nil && !b.isCompared() {
		return b, nil
	}
	if err == nil {
		err = b.compare(ctx)
	}
	// With dead letters on both sides, the switch and a restore only ever replace one table by another.
	if err == nil && (old.Dead != nil || next.Dead != nil) {
		err = errors.Join(ensureDead(ctx, c, old.Tables), ensureDead(ctx, b.next, next))
	}
	if err == nil {
		err = b.next.upserter.inherit(ctx)
	}
	if err == nil {
		err = old.markLetters(ctx, catalog.RebuildSealed)
	}
	if err != nil {
		return nil, err
	}
	// Records may have been deleted during the last rounds, and the seal has loaded the last state of
	// the letters. An engine's commit to the rows since the plan makes the switch itself fail.
	r.found = b.losses
	if err := r.checkLosses(old); err != nil || len(r.report.Losses) > 0 {
		return b, err
	}
	// Whatever the answer is, the next round has to load the table that has the name.
	c.reload(ctx)
	c.ready, c.pending = false, nil
	if err := old.Switch(ctx, old.location, next, b.id); err != nil {
		return nil, fmt.Errorf("switch table %s: %w", c.cfg.Ident, err)
	}
	c.commits++ // which makes a publication due
	c.tables.Main.Activity.Files += next.Main.Activity.Files
	r.reset(false)
	return nil, nil
}

// ensureDead gives a pair of tables an empty table of dead letters, if it has none.
func ensureDead(ctx context.Context, c *Committer, ts *snapshot.Tables) error {
	if ts.Dead != nil {
		return nil
	}
	dead := &snapshot.Table{Config: ts.Config}
	err := ts.FindDead(ctx, dead)
	if errors.Is(err, catalog.ErrNoTable) {
		err = c.create(ctx, dead, columns.DeadLetterSchema(), nil)
	}
	if err == nil {
		ts.Dead = dead
	}
	return err
}

// collect takes the result of a plan that has failed, or of its work. It returns the pause before
// the next plan.
func (r *rebuilder) collect(err error) (pause time.Duration) {
	b, waits := r.build, len(r.report.Losses) > 0
	if b != nil {
		r.ends, r.found, r.report.Done, r.report.Total = b.next.history.SafeOffsets().Marks, b.losses, b.done, b.total
		b.near = b.near && !waits // readers must not wait for the records of a long pause
	}
	if err != nil {
		return r.failed(err)
	}
	// Work that succeeds must not hide a switch that keeps failing.
	if !b.near {
		r.failingSince, r.report.Failure = time.Time{}, ""
	}
	switch {
	case waits && b.reached() && !b.old.sealed():
		return backoffMax
	case !b.moved && !b.reached():
		return rebuildRetry
	}
	return 0
}

// failed reports an error that needs an operator or has lasted, and returns the pause after it.
func (r *rebuilder) failed(err error) time.Duration {
	now := r.c.cfg.Now()
	if r.failingSince.IsZero() {
		r.failingSince = now
		r.c.cfg.Log.Info("a step of a table's rebuild failed; retrying", "table", r.c.cfg.Ident.String(), "err", err)
	}
	if !needsOperator(err) && now.Sub(r.failingSince) < failingMax {
		return rebuildRetry
	}
	r.report.Failure = phrase.Message(err.Error())
	if stopped, ok := errors.AsType[*snapshot.StoppedError](err); ok {
		r.report.Failure = stopped.Cause() // no choice can be made for the new table
	}
	return backoffMax
}

// KeepFrom returns the offset of a partition that retention and compaction must not pass.
func (s *Status) KeepFrom(partition int32) record.Offset {
	if s.Rebuild.Running {
		return min(s.Offsets.Marks[partition].End, s.rebuilt[partition].End)
	}
	return s.Offsets.Marks[partition].End
}
