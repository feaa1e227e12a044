package history

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/google/uuid"

	"tidewater/catalog"
	"tidewater/iceberg/scan"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// A restored or mounted topic gets new tables with the history of the old ones, before its first
// round (docs/decisions/0036). Each table takes these steps:
//
//	create NAME__restoring_ID, empty            its existence says that the steps below are due
//	rename NAME to NAME__before_restore_N       only if the old table is the topic's own
//	copy the files (copy.go)            orphans, which a second attempt finds again
//	commit files and offsets in one snapshot
//	rename NAME__restoring_ID to NAME
//
// The catalog shows which step is next, so a committer continues after a crash at any of them. No
// step changes the rows or the refs of the old table, and the new one names only its own files.
// Until the last step no table has the name, so no query gets a partial answer.
//
// The dead letters take all their steps before the last step of the topic's table. The old tables
// may be in use, and their committer stores a dead letter before the rows pass it. So only dead
// letters that are read after the rows reach as far as these.

// ErrCopying reports that the tables are still getting their history. This is no fault; run the
// next round.
var ErrCopying = errors.New("the table is getting the history of a restored topic")

// abortedFinder is Reconciler.findAborted.
type abortedFinder func(context.Context, *scan.Table, map[int32]snapshot.Mark, map[int32]Fork) (snapshot.RowSpans, int64, error)

// tableInheritor takes the steps for one topic.
type tableInheritor struct {
	cfg         *Config
	tables      *snapshot.Tables
	findAborted abortedFinder
	// done: no step is left. Tables that a user drops later begin at the log's start.
	done bool
	// copy is the copy that is under way, or nil.
	copy *historyCopy
	// stopped is the table whose copy waits for an operator, or nil. accepted are those for which the
	// operator has chosen Accept: what cannot be copied is left out.
	stopped  *tableKind
	accepted []tableKind
	// unreadable: the table with the topic's name could not be read at the last look.
	unreadable bool
}

// run takes the next steps. It returns ErrCopying if more follow.
func (h *tableInheritor) run(ctx context.Context) (err error) {
	if h.done {
		return nil
	}
	var origin *Origin
	if h.cfg.Origin != nil {
		if origin, err = h.cfg.Origin(ctx); err != nil {
			return fmt.Errorf("find the origin of table %s: %w", h.tables.Config.Ident, err)
		}
	}
	if err := h.reclaim(ctx); err != nil {
		return err
	}
	// Only a mount or a restore leaves a history.
	if origin != nil || h.tables.Config.Owner.Incarnation > 1 {
		if err := h.inherit(ctx, origin); err != nil {
			return err
		}
	}
	if origin != nil {
		if err := origin.Done(ctx); err != nil {
			return fmt.Errorf("record that table %s has its history: %w", h.tables.Config.Ident, err)
		}
	}
	// A table that cannot be read may need these steps when it is repaired.
	h.done, h.copy, h.stopped = !h.unreadable, nil, nil
	return nil
}

// stop returns the error with which a copy waits for a repair, or for an operator's Accept.
func (h *tableInheritor) stop(k tableKind, into *snapshot.Table, cause error) error {
	h.stopped = &k
	return into.Stopped(fmt.Sprintf("cannot copy the history of the restored topic: %v. The broker tries again. "+
		"The choice %s continues without the rows that cannot be copied; the old table keeps them", cause, snapshot.Accept), snapshot.Accept)
}

// own returns the topic as the origin of its own tables.
func (h *tableInheritor) own() *Origin {
	cfg := h.tables.Config
	return &Origin{Catalog: cfg.Catalog, Ident: cfg.Ident, Topic: cfg.Owner.Topic, Past: PointInTime{Source: cfg.Owner.Incarnation},
		Newest: cfg.Owner.Incarnation,
		Forks: func(ctx context.Context, incarnation uint64) (map[int32]Fork, error) {
			forks, known, err := h.cfg.Forks(ctx, incarnation)
			if err == nil && !known {
				err = fmt.Errorf("the bucket does not say where the log has left that of incarnation %d", incarnation)
			}
			return forks, err
		}}
}

// findOwn returns the topic's table of a kind, or nil.
func (h *tableInheritor) findOwn(ctx context.Context, k tableKind) (*snapshot.Table, error) {
	cfg, own := h.tables.Config, h.own()
	names := k.names(cfg.Ident, own.Topic)
	t, err := own.find(ctx, cfg, k, names)
	if k == rowsTable {
		h.unreadable = t == nil && own.unreadable[cfg.Ident.Name] != nil
	}
	if t != nil || err != nil {
		return t, err
	}
	// The table may be on its way to one of these names: after its copy, or back from another name.
	copied, errCopy := h.completeRename(ctx, []catalog.Ident{k.copyName(cfg.Ident, own.Topic)}, names)
	back, errBack := h.completeRename(ctx, names[1:], names[:1])
	if err := errors.Join(errCopy, errBack); err != nil || !copied && !back {
		return nil, err
	}
	return own.find(ctx, cfg, k, names)
}

// completeRename completes a rename between any two of the names, if a crash has cut one off. The
// table has no name in that state, so a search would miss it.
func (h *tableInheritor) completeRename(ctx context.Context, from, to []catalog.Ident) (completed bool, _ error) {
	for _, a := range from {
		for _, b := range to {
			// No table has this UUID, so the call starts no rename.
			if err := h.tables.Config.Catalog.RenameTable(ctx, a, b, uuid.Max); !catalog.Unusable(err) {
				return err == nil, err
			}
		}
	}
	return false, nil
}

// freeName renames the table of another topic that has this topic's name.
func (h *tableInheritor) freeName(ctx context.Context) error {
	t := h.tables.Config.Table(h.tables.Config.Ident)
	var taken *snapshot.NameTakenError
	if err := t.Load(ctx); errors.As(err, &taken) {
		return h.tables.FreeName(ctx, taken)
	} else if err != nil && !snapshot.NoTable(err) {
		return err
	}
	return h.tables.Config.MayWrite(ctx, t.Ident)
}

// reclaim gives the topic's tables their names back. A later topic had them, and a restore to a
// past time has brought this one back.
func (h *tableInheritor) reclaim(ctx context.Context) error {
	cfg := h.tables.Config
	if cfg.Owner.Incarnation <= 1 {
		return nil
	}
	t, err := h.findOwn(ctx, rowsTable)
	if t == nil || err != nil || t.Ident.Name == cfg.Ident.Name {
		return err
	}
	if err := h.freeName(ctx); err != nil {
		return err
	}
	// The table goes last, so that after a crash this function finds it again.
	for _, k := range []tableKind{deadTable, rowsTable} {
		renames, err := reclaim(ctx, cfg.Catalog, cfg.Ident, k, cfg.Owner.Topic, func(record.TopicID) bool { return true })
		if err != nil {
			return err
		}
		for _, rename := range renames {
			cfg.Log.Info("a restored topic's table has its name back", "rename", rename)
		}
	}
	return nil
}

// Match makes sure that no engine finds later or aborted rows under a topic's name. It removes the
// rows of aborted transactions in place if it can, and otherwise takes the first two steps. It also
// gives the tables the names back that a later topic has taken.
//
// A restore calls it once its incarnation is complete. Before that, the next restore might abort
// fewer transactions, and nothing would bring their rows back.
//
// It reads no log, so cfg needs no Sources. Of past it uses Forks and RemovalTime.
// restored has the ids of all topics; their tables stay. It returns the new names of the outdated
// tables, and "A to B" for the other renames. An error that is no Outage is a fault of these
// tables.
func Match(ctx context.Context, cfg *snapshot.Config, past *Config, restored map[record.TopicID]bool) (replaced, renames []string, _ error) {
	h := tableInheritor{cfg: past, tables: snapshot.NewTables(cfg)}
	var faults []error
	for _, k := range []tableKind{rowsTable, deadTable} {
		more, err := reclaim(ctx, cfg.Catalog, cfg.Ident, k, cfg.Owner.Topic, func(owner record.TopicID) bool { return restored[owner] })
		renames = append(renames, more...)
		var old *snapshot.Table
		if err == nil {
			_, old, err = h.setAside(ctx, k, nil, h.outdatedOrAborted)
		}
		if err != nil && snapshot.Outage(ctx, err) {
			return replaced, renames, err
		}
		// A fault of one table does not keep the other one from matching its log.
		if faults = append(faults, err); err == nil && old != nil {
			replaced = append(replaced, old.Ident.String())
		}
	}
	return replaced, renames, errors.Join(faults...)
}

// outdatedOrAborted is outdated for a restore. It first tries to make the table fit in place.
func (h *tableInheritor) outdatedOrAborted(ctx context.Context, t *snapshot.Table) (bool, error) {
	replace, err := h.outdated(ctx, withFewReads(t))
	if errors.Is(err, errOverBudget) {
		return true, nil // the copy finds out what to take back
	}
	if replace || err != nil {
		return replace, err
	}
	return removeListed(ctx, h.cfg, t)
}

// setAside takes the first two steps for one table. into is the table that gets the history, nil if
// none is due. old is the topic's own table if this call has renamed it. outdated decides whether
// that table is replaced.
func (h *tableInheritor) setAside(ctx context.Context, k tableKind, origin *Origin,
	outdated func(context.Context, *snapshot.Table) (bool, error),
) (into, old *snapshot.Table, err error) {
	cfg := h.tables.Config
	if old, err = h.findOwn(ctx, k); err != nil {
		return nil, nil, err
	}
	if old != nil {
		// Until the switch of a rebuild is complete, the dead letters may be those of the replaced table.
		if err := old.CompleteSwitch(ctx); err != nil {
			return nil, nil, err
		}
		replace, err := outdated(ctx, old)
		if err == nil && !replace && k == rowsTable {
			replace, err = h.passesMissingLetters(ctx, old)
		}
		if err != nil || !replace {
			return nil, nil, err
		}
		origin = nil
	}
	into = cfg.Table(k.copyName(cfg.Ident, cfg.Owner.Topic))
	if err = into.Load(ctx); snapshot.NoTable(err) {
		err = h.begin(ctx, k, into, old, origin)
	}
	if taken := (*snapshot.NameTakenError)(nil); errors.As(err, &taken) {
		err = into.Stopped("the history of a restored topic needs this name: rename or drop the table")
	}
	if err != nil || into.Meta == nil {
		return nil, nil, err
	}
	if old != nil {
		err = h.rename(ctx, old, k.beforeNames(cfg.Ident, cfg.Owner.Topic, cfg.Owner.Incarnation))
	}
	return into, old, err
}

// passesMissingLetters reports whether the topic's table has passed dead letters that a later
// incarnation has removed, and that no snapshot has any more.
func (h *tableInheritor) passesMissingLetters(ctx context.Context, rows *snapshot.Table) (bool, error) {
	if !rows.Restored() || h.cfg.Forks == nil {
		return false, nil
	}
	var missing snapshot.PartitionOffsets
	dead, err := h.findOwn(ctx, deadTable)
	if err == nil && dead != nil && dead.Restored() && dead.Offsets.Owner.Incarnation > rows.Offsets.Owner.Incarnation {
		missing, err = h.own().missingLetters(ctx, dead)
	}
	if err != nil && snapshot.Passing(ctx, err) { // the steps of the dead letters report their other faults
		return false, err
	}
	for p, at := range missing {
		if rows.Offsets.Marks[p].End > at {
			return true, nil
		}
	}
	return false, nil
}

// inherit takes all steps for both tables. origin is nil if the topic was not mounted or restored
// alone.
func (h *tableInheritor) inherit(ctx context.Context, origin *Origin) error {
	filled := map[tableKind]*snapshot.Table{}
	for _, k := range []tableKind{rowsTable, deadTable} {
		into, _, err := h.setAside(ctx, k, origin, h.outdated)
		if err == nil && into != nil && into.Offsets.Seq == 0 {
			err = h.fill(ctx, k, into, origin)
		}
		if err != nil {
			return err
		}
		filled[k] = into
	}
	for _, k := range []tableKind{deadTable, rowsTable} {
		into := filled[k]
		if into == nil {
			continue
		}
		if err := h.publish(ctx, k, into); err != nil {
			return err
		}
		if into.Restored() {
			return ErrCopying // the cluster was restored again since the commit: compare the table once more
		}
	}
	return nil
}

// begin creates the empty table into, like the topic's old table or like that of its origin. If
// there is neither, into stays unloaded.
func (h *tableInheritor) begin(ctx context.Context, k tableKind, into, like *snapshot.Table, origin *Origin) (err error) {
	if origin != nil {
		like, err = origin.table(ctx, into.Config, k)
		if fault := origin.fault(); like == nil && err == nil && fault != nil && !slices.Contains(h.accepted, k) {
			return h.stop(k, into, fault)
		}
		if like == nil && err == nil && k == rowsTable {
			into.Config.Log.Warn("the topic's origin has no table; the new table gets only the records of the log", "table", into.Config.Ident.String())
		}
	} else if like != nil {
		like, err = h.modelFor(ctx, k, like)
	}
	if like == nil || err != nil {
		return err
	}
	if err := h.tables.Config.MayWrite(ctx, into.Ident); err != nil {
		return fmt.Errorf("create table %s: %w", into.Ident, err)
	}
	return createLike(ctx, into, withOffsetColumns(like.Meta))
}

// fill copies the next files into the table, and commits all of them after the last one.
func (h *tableInheritor) fill(ctx context.Context, k tableKind, into *snapshot.Table, origin *Origin) (err error) {
	skipFaults := slices.Contains(h.accepted, k)
	if h.copy == nil || h.copy.table != into.Meta.TableUUID() {
		h.copy = newHistoryCopy(into)
	}
	if !h.copy.planned {
		if origin == nil {
			origin, err = h.ownPast(ctx, k)
		}
		if err == nil {
			err = h.copy.plan(ctx, h.findAborted, k, into, origin)
		}
		if skipFaults && err != nil && !snapshot.Passing(ctx, err) {
			into.Config.Log.Warn("cannot read the old table; the new table gets only the records of the log", "table", into.Config.Ident.String(), "err", err)
			err = h.copy.plan(ctx, h.findAborted, k, into, nil)
		}
	}
	if err == nil {
		err = h.copy.step(ctx, into, h.cfg.CopyBytes, skipFaults)
	}
	if err != nil && !errors.Is(err, ErrCopying) && !snapshot.Passing(ctx, err) {
		// The old table may be in use, and may have merged and deleted the file since the plan.
		h.copy.dropPlan()
		return h.stop(k, into, err)
	}
	if err != nil {
		return err
	}
	if err := h.copy.commit(ctx, into); err != nil {
		return err
	}
	h.copy = nil
	return nil
}

// ownPast returns the origin of a table that replaces the topic's own. It trusts nothing that a
// user can write into the new table.
func (h *tableInheritor) ownPast(ctx context.Context, k tableKind) (*Origin, error) {
	own := h.own()
	for n := own.Newest; n > 1; n-- {
		if _, err := h.completeRename(ctx, k.names(own.Ident, own.Topic), k.beforeNames(own.Ident, own.Topic, n)); err != nil {
			return nil, err
		}
	}
	return own, nil
}

// publish gives the filled table its name.
func (h *tableInheritor) publish(ctx context.Context, k tableKind, t *snapshot.Table) error {
	names := []catalog.Ident{t.Config.Ident}
	var err error
	if k == rowsTable {
		err = h.freeName(ctx)
	} else {
		_, err = h.tables.FreeDeadName(ctx)
		names = snapshot.DeadNames(t.Config.Ident, t.Config.Owner.Topic)
	}
	if err != nil {
		return err
	}
	return h.rename(ctx, t, names)
}

// rename gives a table the first of the names that is free.
func (h *tableInheritor) rename(ctx context.Context, t *snapshot.Table, names []catalog.Ident) (err error) {
	for _, to := range names {
		if err = t.Config.Catalog.RenameTable(ctx, t.Ident, to, t.Meta.TableUUID()); err == nil {
			t.Config.Log.Info("renamed a table of a restored topic", "table", t.Ident.String(), "to", to.String())
			t.Ident = to
		}
		if !errors.Is(err, catalog.ErrExists) && !errors.Is(err, catalog.ErrUnreadable) {
			break
		}
	}
	return err
}
