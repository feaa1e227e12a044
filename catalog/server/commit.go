package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/internal/tablefile"
)

// tableChange is a commit to one table.
type tableChange struct {
	Ident        catalog.Ident
	Requirements []table.Requirement
	Updates      []table.Update
	// Allowed returns an error if the change must not be made to the table as it is now, with
	// old.metadata nil if there is none. Nil allows everything.
	Allowed func(old *entry) error
	// Accepted returns an error if the change must not make after of the table before, which is nil
	// for a new one. It is nil for callers in this process.
	Accepted func(before, after table.Metadata) error
	// Uploads must succeed before the pointer is written.
	Uploads []catalog.AssertUploaded
}

// creates reports whether the change is the first commit of a table that was prepared with
// stage-create.
func (c *tableChange) creates() bool {
	return slices.ContainsFunc(c.Requirements, func(r table.Requirement) bool { return r.GetType() == table.AssertCreate().GetType() })
}

// check returns an error if the change must not make after of the table before.
func (c *tableChange) check(before, after table.Metadata) error {
	if c.Accepted == nil {
		return nil
	}
	if before != nil && before.Properties()[catalog.PropertyRebuild] == catalog.RebuildSealed {
		return fmt.Errorf("%w: a rebuild is replacing table %s; try again in a moment", catalog.ErrConflict, c.Ident)
	}
	if err := cmp.Or(checkCounts(before, after), checkHistory(before, after), checkTexts(before, after)); err != nil {
		return err
	}
	return c.Accepted(before, after)
}

// CommitTable applies the updates if all requirements are met.
func (s *Server) CommitTable(ctx context.Context, ident catalog.Ident, requirements []table.Requirement,
	updates []table.Update,
) (table.Metadata, string, error) {
	c := tableChange{Ident: ident, Updates: updates}
	for _, r := range requirements {
		if upload, ok := r.(catalog.AssertUploaded); ok {
			c.Uploads = append(c.Uploads, upload)
		} else {
			c.Requirements = append(c.Requirements, r)
		}
	}
	var e *entry
	var before table.Metadata
	err := inLargeRoom(ctx, s.large, func(ctx context.Context) (err error) {
		if err = reserveLarge(ctx, s.MetadataBytes(ident)); err == nil { // the first attempt may use the cache
			e, before, err = s.commit(ctx, c)
		}
		return err
	})
	if err != nil {
		return nil, "", fmt.Errorf("commit table %s: %w", ident, err)
	}
	if before != nil && !s.cfg.KeepOldMetadata {
		s.dropOldMetadata(ctx, ident, before, e.metadata)
	}
	return e.metadata, e.record.Metadata, nil
}

// commit returns the table's newest metadata, and the one that it replaced, nil if there was none.
func (s *Server) commit(ctx context.Context, c tableChange) (now *entry, before table.Metadata, err error) {
	var last error
	for attempt := range attemptsMax {
		old, next := s.prepareUnread(ctx, c, attempt)
		unread := next != nil
		if !unread {
			if old, next, err = s.prepare(ctx, c); err != nil {
				return nil, nil, err
			}
		}
		if next == nil {
			return old, nil, nil // nothing changed
		}
		e, err := s.stage(ctx, c, old, next)
		if unread && errors.Is(err, catalog.ErrInvalid) {
			continue // the newest metadata may be smaller
		}
		if err != nil {
			return nil, nil, err
		}
		if last = s.point(ctx, c.Ident, e); last == nil {
			if c.Accepted != nil {
				s.cfg.Changed(ctx, e.metadata)
			}
			return e, old.metadata, nil
		}
		if !errors.Is(last, catalog.ErrConflict) {
			return nil, nil, last
		}
		if errors.Is(last, errTaken) && c.routine() {
			s.unstage(ctx, e) // another commit has the number
		}
	}
	return nil, nil, last
}

// stage writes the metadata file of a change, and prepares the pointer after old. It uploads the
// other files of the change at the same time: no reader finds any of them before the pointer.
func (s *Server) stage(ctx context.Context, c tableChange, old *entry, next table.Metadata) (*entry, error) {
	e, err := s.encodeNext(ctx, old, next, c.routine())
	if err != nil {
		return nil, err
	}
	// One failure does not cancel the other requests, so that it is known whether the file exists.
	faults := make([]error, len(c.Uploads)+1)
	err = s.cfg.Concurrent.Run(ctx, len(faults), func(ctx context.Context, i int) error {
		if i == 0 {
			faults[i] = s.writeMetadata(ctx, e.record.Metadata, e.raw)
		} else {
			faults[i] = c.Uploads[i-1]()
		}
		return nil
	})
	if err = cmp.Or(err, cmp.Or(faults...)); err != nil && faults[0] == nil {
		s.unstage(ctx, e)
	}
	return e, err
}

// unstage deletes a metadata file that no pointer will ever name. A file that cannot be deleted
// only takes space.
func (s *Server) unstage(ctx context.Context, e *entry) {
	if key, err := s.cfg.key(e.record.Metadata); err == nil && !s.cfg.KeepOldMetadata {
		_, _ = s.locationPolicy.files().Folder(e.metadata.Location()).Delete(ctx, key)
	}
}

// prepareUnread is prepare on the cached metadata, without asking the store for a newer pointer. It
// saves two requests for the first attempt of a routine change. If there is a newer pointer, the
// commit fails to write its own, and the next attempt reads it.
//
// next is nil if prepare has to decide. The cache may be out of date, so it decides no refusal.
func (s *Server) prepareUnread(ctx context.Context, c tableChange, attempt int) (old *entry, next table.Metadata) {
	if attempt > 0 || !c.routine() || len(c.Updates) > updatesMax {
		return nil, nil
	}
	old, _ = s.cache.get(s.tableSeries(c.Ident).dir)
	if old == nil || old.metadata == nil || !old.successorRemains(s.cfg.Now()) {
		return nil, nil
	}
	release, err := s.claimMemory(ctx, old.bytes)
	if err != nil {
		return nil, nil
	}
	defer release()
	if next, err = applyChecked(ctx, &s.cfg, old, c); err != nil || next == nil {
		return nil, nil
	}
	if s.cfg.Amend != nil {
		next, _ = amended(ctx, &s.cfg, old, c, next) // nil after an error
	}
	return old, next
}

// prepare checks the requirements against the newest metadata, and applies the updates to it. next
// is nil if they change nothing.
func (s *Server) prepare(ctx context.Context, c tableChange) (old *entry, next table.Metadata, err error) {
	if err := c.checkUpdates(); err != nil {
		return nil, nil, err
	}
	if old, err = s.current(ctx, c.Ident); old == nil {
		return nil, nil, err
	}
	// Check rights first. Without them, a client gets the same error for every name.
	if c.Allowed != nil {
		if err := c.Allowed(old); err != nil {
			return nil, nil, err
		}
	}
	if err != nil {
		return nil, nil, err
	}
	if err := cmp.Or(old.fault, reserveLarge(ctx, old.bytes)); err != nil {
		return nil, nil, err
	}
	if err := c.checkNames(old.metadata); err != nil {
		return nil, nil, err
	}
	if old.metadata == nil {
		if !c.creates() {
			return nil, nil, aTable.missing(c.Ident)
		}
		free, err := s.vacant(ctx, c.Ident, aTable)
		if errors.Is(err, catalog.ErrExists) {
			return nil, nil, fmt.Errorf("%w: %w", catalog.ErrConflict, err)
		}
		if err != nil {
			return nil, nil, err
		}
		next, err := s.applyToNothing(ctx, c)
		if err == nil {
			err = c.check(nil, next)
		}
		return &entry{record: free}, next, err
	}
	release, err := s.claimMemory(ctx, old.bytes)
	if err != nil {
		return nil, nil, err
	}
	defer release()
	next, err = applyChecked(ctx, &s.cfg, old, c)
	if err == nil && next != nil && c.Accepted != nil && s.cfg.Moved {
		err = checkArrived(ctx, &s.cfg, old.metadata, next)
	}
	if err == nil && next != nil && c.Accepted != nil {
		next, err = marked(ctx, &s.cfg, old, &c, next)
	}
	if err == nil && next != nil && s.cfg.Amend != nil {
		next, err = amended(ctx, &s.cfg, old, c, next)
	}
	return old, next, err
}

// applyChecked is apply for a change whose requirements are met, and whose result is accepted.
func applyChecked(ctx context.Context, cfg *Config, old *entry, c tableChange) (table.Metadata, error) {
	if n := len(c.Requirements); n > updatesMax {
		return nil, fmt.Errorf("%w: the commit has %d requirements, and %d are the limit: split it", catalog.ErrInvalid, n, updatesMax)
	}
	for _, r := range c.Requirements {
		var err error
		// Each may copy a schema.
		if late := reservationOf(ctx).decodeInTurn(ctx, func() { err = r.Validate(old.metadata) }); late != nil {
			return nil, late
		}
		if err != nil {
			return nil, unmet(r.GetType(), err)
		}
	}
	next, err := apply(ctx, cfg, old, c)
	if err != nil || next == nil {
		return nil, err
	}
	return next, c.check(old.metadata, next)
}

// amended returns the result of a change together with the updates of Config.Amend. If these are
// refused, it returns next, which is the result without them: the client's commit is valid. The
// error is that of ctx.
func amended(ctx context.Context, cfg *Config, old *entry, c tableChange, next table.Metadata) (table.Metadata, error) {
	more := cfg.Amend(c.Ident, old.metadata, next)
	if len(more) == 0 {
		return next, nil
	}
	c.Updates = slices.Concat(c.Updates, more)
	both, err := apply(ctx, cfg, old, c)
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if err != nil || both == nil {
		cfg.Log.Warn("failed to add the broker's branches to a commit; a restore may not undo it", "table", c.Ident.String(), "error", err)
		return next, nil
	}
	return both, nil
}

// apply returns the table after a change, or nil if that changes nothing.
func apply(ctx context.Context, cfg *Config, old *entry, c tableChange) (table.Metadata, error) {
	builder, err := inTurn(ctx, func() (*table.MetadataBuilder, error) {
		return table.MetadataBuilderFromBase(old.metadata, old.record.Metadata)
	})
	if err != nil {
		return nil, fmt.Errorf("build on metadata of %s: %w", c.Ident, err)
	}
	if c.Accepted != nil && ownerOf(old.metadata) != "" {
		limitTimes(c.Updates, max(cfg.Now().UnixMilli(), old.metadata.LastUpdatedMillis()))
	}
	if c.Accepted != nil && old.record.Topic != "" { // another cluster writes its tables as a client
		markSummaries(c.Updates)
	}
	if err := applyAll(ctx, builder, c.Updates); err != nil {
		return nil, err
	}
	if !builder.HasChanges() {
		return nil, nil
	}
	if c.routine() {
		shortenMetadataLog(builder, old.metadata)
	}
	next, err := buildInTurn(ctx, builder)
	if err != nil {
		return nil, err
	}
	if _, err := cfg.key(next.Location()); err != nil {
		return nil, err
	}
	// The library accepts any sequence number for a snapshot without a parent, but does not read a file
	// whose last number is below that of a snapshot. Nothing parses the file of a routine change.
	if c.routine() && next.LastSequenceNumber() < old.metadata.LastSequenceNumber() {
		return nil, fmt.Errorf("%w: another commit took the sequence number %d", catalog.ErrConflict, next.LastSequenceNumber())
	}
	if next.LastUpdatedMillis() < old.metadata.LastUpdatedMillis() {
		setUpdatedAt(next, old.metadata.LastUpdatedMillis())
	}
	return next, keepsRefs(old.metadata, next, c.Updates)
}

// buildInTurn takes a turn, because the library copies a snapshot's summary for each of its tags.
func buildInTurn(ctx context.Context, builder *table.MetadataBuilder) (table.Metadata, error) {
	return inTurn(ctx, func() (table.Metadata, error) {
		m, err := builder.Build()
		if err != nil {
			return nil, fmt.Errorf("%w: %w", catalog.ErrInvalid, err)
		}
		return m, nil
	})
}

// setUpdatedAt sets the time of the last change of metadata that have just been built. The library
// takes the snapshot's time, which may lie before a change of columns or properties: by the clock
// of an engine, or because snapshots of topics are dated back (iceberg/snapshot). A table's time
// must not run backwards.
func setUpdatedAt(m table.Metadata, ms int64) {
	// The library exports the field, but not its type.
	reflect.ValueOf(m).Elem().FieldByName("LastUpdatedMS").SetInt(ms)
}

// shortenMetadataLog removes metadataDeletedTogether files from a full metadata log, so that one
// request deletes them all. It does nothing to a log of metadataKeptMin files or fewer.
func shortenMetadataLog(builder *table.MetadataBuilder, old table.Metadata) {
	properties := old.Properties()
	limit := properties.GetInt(table.MetadataPreviousVersionsMaxKey, table.MetadataPreviousVersionsMaxDefault)
	if on, _ := strconv.ParseBool(properties[deleteAfterCommit]); on && len(slices.Collect(old.PreviousFiles())) >= limit {
		builder.TrimMetadataLogs(max(limit-metadataDeletedTogether, metadataKeptMin))
	}
}

// keepsRefs returns an error if the updates remove a snapshot with a branch or tag that they do not
// name. That branch or tag was set after the updates were decided.
func keepsRefs(before, after table.Metadata, updates []table.Update) error {
	left := maps.Collect(after.Refs())
	for _, u := range updates {
		if u.Action() == table.UpdateRemoveSnapshotRef {
			left[reflect.ValueOf(u).Elem().FieldByName("RefName").String()] = table.SnapshotRef{} // the type is not exported
		}
	}
	for name := range before.Refs() {
		if _, ok := left[name]; !ok {
			return fmt.Errorf("%w: a snapshot to be removed is what %s refers to", catalog.ErrConflict, name)
		}
	}
	return nil
}

// applyToNothing creates the metadata of a table with its first commit. Engines do that after they
// have prepared the table with stage-create.
func (s *Server) applyToNothing(ctx context.Context, c tableChange) (table.Metadata, error) {
	builder, err := table.NewMetadataBuilder(1)
	if err != nil {
		return nil, err
	}
	versioned := false
	for _, u := range c.Updates {
		versioned = versioned || u.Action() == table.UpdateUpgradeFormatVersion
	}
	if !versioned {
		if builder, err = table.NewMetadataBuilder(table.DefaultFormatVersion); err != nil {
			return nil, err
		}
	}
	if err := applyAll(ctx, builder, inBuildOrder(c.Updates)); err != nil {
		return nil, err
	}
	m, err := buildInTurn(ctx, builder)
	if err != nil {
		return nil, err
	}
	if m.Location() == "" {
		location, err := s.locationPolicy.defaultLocation(ctx, c.Ident, m.TableUUID().String())
		if err != nil {
			return nil, err
		}
		if err := builder.SetLoc(location); err != nil {
			return nil, err
		}
		if m, err = buildInTurn(ctx, builder); err != nil {
			return nil, err
		}
	}
	_, err = s.cfg.key(m.Location())
	return m, err
}

// inBuildOrder puts the updates that make a table in the order the builder
// needs: engines send the partition spec before they make the schema current.
func inBuildOrder(updates []table.Update) []table.Update {
	order := []string{table.UpdateUpgradeFormatVersion, table.UpdateAssignUUID, table.UpdateAddSchema, table.UpdateSetCurrentSchema,
		table.UpdateAddSpec, table.UpdateSetDefaultSpec, table.UpdateAddSortOrder, table.UpdateSetDefaultSortOrder}
	rank := func(u table.Update) int {
		if i := slices.Index(order, u.Action()); i >= 0 {
			return i
		}
		return len(order)
	}
	sorted := slices.Clone(updates)
	slices.SortStableFunc(sorted, func(a, b table.Update) int { return rank(a) - rank(b) })
	return sorted
}

func applyAll(ctx context.Context, builder *table.MetadataBuilder, updates []table.Update) error {
	for _, u := range updates {
		var err error
		if late := reservationOf(ctx).decodeInTurn(ctx, func() { err = applyOne(builder, u) }); late != nil || err != nil {
			return cmp.Or(late, err)
		}
	}
	return nil
}

func applyOne(builder *table.MetadataBuilder, u table.Update) error {
	if spec := fieldOf[iceberg.UnboundPartitionSpec](u, table.UpdateAddSpec, "Spec"); spec != nil {
		if err := checkSources(builder.CurrentSchema(), spec.Fields()); err != nil {
			return err
		}
	}
	err := tablefile.BriefError(u.Apply(builder))
	if err == nil {
		return nil
	}
	kind := catalog.ErrInvalid
	if u.Action() == table.UpdateAddSnapshot && strings.Contains(err.Error(), "sequence number") {
		kind = catalog.ErrConflict // another commit took the number
	}
	return fmt.Errorf("%w: %s: %w", kind, u.Action(), err)
}

// commitAll commits changes of several tables. It updates no pointer before all requirements are
// met and all metadata files are written.
func (s *Server) commitAll(ctx context.Context, changes []tableChange) error {
	type staged struct {
		ident catalog.Ident
		entry *entry
	}
	var all []staged
	for _, c := range changes {
		old, next, err := s.prepare(ctx, c)
		if err != nil {
			return fmt.Errorf("commit table %s: %w", c.Ident, err)
		}
		if len(changes) > protectedTablesMax && reservationOf(ctx).isBeyond() {
			return fmt.Errorf("%w; try again, or commit at most %d tables at a time", errRequestMemory, protectedTablesMax)
		}
		if next == nil {
			continue
		}
		e, err := s.stage(ctx, tableChange{}, old, next)
		if err != nil {
			return fmt.Errorf("commit table %s: %w", c.Ident, err)
		}
		all = append(all, staged{c.Ident, e})
	}
	var done []string
	defer func() { // the other pointers must not wait for this
		_ = s.cfg.Concurrent.Run(context.WithoutCancel(ctx), len(done), func(ctx context.Context, i int) error { // it has no error
			s.cfg.Changed(ctx, all[i].entry.metadata)
			return nil
		})
	}()
	defer reservationOf(ctx).protect()()
	for _, t := range all {
		err := s.point(ctx, t.ident, t.entry)
		if err == nil {
			done = append(done, t.ident.String())
			continue
		}
		if len(done) > 0 {
			return fmt.Errorf("%w: committed %s, then commit table %s: %w",
				catalog.ErrUnknown, strings.Join(done, ", "), t.ident, err)
		}
		return fmt.Errorf("commit table %s: %w", t.ident, err)
	}
	return nil
}
