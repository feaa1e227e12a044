package history

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/snapshot"
	"tidewater/internal/record"
)

// Which table has the history of a restored log. layers.go says how much of it, and inherit.go has
// the steps.

// PointInTime describes a restore to a past time. The zero value stands for none.
type PointInTime struct {
	// Source is the incarnation that ran at the time At, which the operator chose.
	Source uint64
	At     time.Time
	// Restored is when the restore ran; zero if the old table does not belong to the restored topic.
	Restored time.Time
}

// Origin is a topic whose log another one continues, after a mount or a restore.
type Origin struct {
	// Catalog has its tables, and Ident is their first name. They are only read.
	Catalog catalog.Catalog
	Ident   catalog.Ident
	Topic   record.TopicID
	// Past.At is zero if the log was taken at its end.
	Past PointInTime
	// Newest is the newest incarnation of its cluster.
	Newest uint64
	// Forks returns how much of the new topic's logs is the same as the origin's in an incarnation.
	Forks func(ctx context.Context, incarnation uint64) (map[int32]Fork, error)
	// Done records that the new topic has its tables. Config.Origin then no longer returns the origin.
	Done func(context.Context) error

	// unreadable has the errors of the tables that find could not read, by name.
	unreadable map[string]error
}

// tableKind is one of the two tables of a topic: its suffix.
type tableKind string

const rowsTable, deadTable tableKind = "", snapshot.DeadSuffix

// with returns the name of a table of this kind with a further suffix.
func (k tableKind) with(ident catalog.Ident, format string, args ...any) catalog.Ident {
	return snapshot.WithSuffix(ident, string(k)+fmt.Sprintf(format, args...))
}

// copyName is the name of a table while it gets its history.
func (k tableKind) copyName(ident catalog.Ident, topic record.TopicID) catalog.Ident {
	return k.with(ident, "__restoring_%x", topic[:snapshot.IDDigits/2])
}

// CopyNames returns the names that the tables of a topic have while they get their history.
func CopyNames(ident catalog.Ident, topic record.TopicID) []catalog.Ident {
	return []catalog.Ident{rowsTable.copyName(ident, topic), deadTable.copyName(ident, topic)}
}

// beforeNames returns the names for a table that an incarnation replaces, the first choice first.
func (k tableKind) beforeNames(ident catalog.Ident, topic record.TopicID, incarnation uint64) []catalog.Ident {
	return []catalog.Ident{k.with(ident, "__before_restore_%d", incarnation), k.with(ident, "__before_restore_%d_%x", incarnation, topic[:])}
}

// names returns the names that a topic's table of this kind may have while it is in use.
func (k tableKind) names(ident catalog.Ident, topic record.TopicID) []catalog.Ident {
	if k == deadTable {
		return snapshot.DeadNames(ident, topic)
	}
	return append([]catalog.Ident{ident}, snapshot.AsideNames(ident, topic)...)
}

// find returns the first table among names that is the origin's and of this kind, or nil.
func (o *Origin) find(ctx context.Context, cfg *snapshot.Config, k tableKind, names []catalog.Ident) (*snapshot.Table, error) {
	for _, name := range names {
		if name.Validate() != nil {
			continue
		}
		got, err := o.Catalog.LoadTable(ctx, name)
		if errors.Is(err, catalog.ErrUnreadable) {
			if o.unreadable == nil {
				o.unreadable = map[string]error{}
			}
			o.unreadable[name.Name] = err
		}
		if catalog.Unusable(err) {
			continue
		}
		if err != nil {
			return nil, fmt.Errorf("load table %s: %w", name, err)
		}
		if owner, _ := snapshot.OwnerOf(got.Metadata); owner == o.Topic && columns.OfDeadLetters(got.Metadata.Schemas()) == (k == deadTable) {
			offsets, err := snapshot.ParseOffsets(got.Metadata.Properties()[snapshot.PropertyOffsets])
			return &snapshot.Table{Config: cfg, Ident: name, Meta: got.Metadata, Offsets: offsets}, err
		}
	}
	return nil, nil
}

// fault returns why one of the tables that the last call of table has met could not be read, or
// nil. That table may have been the origin's.
func (o *Origin) fault() error {
	if len(o.unreadable) == 0 {
		return nil
	}
	return o.unreadable[slices.Min(slices.Collect(maps.Keys(o.unreadable)))]
}

// table returns the table that has the origin's history in the incarnation Past.Source, or nil.
//
// Restores make a tree of incarnations, and each branch may have left a table. The one that counts
// was in use in the nearest ancestor that had a table, so the first restore after that has
// renamed it:
//
//	1 ──┬── 2 ───────── 4      4 needs NAME__before_restore_3, which 2 wrote
//	    └──────── 3
func (o *Origin) table(ctx context.Context, cfg *snapshot.Config, k tableKind) (found *snapshot.Table, _ error) {
	clear(o.unreadable)
	var nearest uint64
	// Go from the table in use back through the renamed ones.
	for n := o.Newest + 1; n > max(nearest, 1); n-- {
		names := k.names(o.Ident, o.Topic)
		if n <= o.Newest {
			names = k.beforeNames(o.Ident, o.Topic, n)
		}
		if n == o.Past.Source && found == nil {
			// The incarnation has no table. A user has dropped it, unless it is still getting its history.
			if t, err := o.find(ctx, cfg, k, []catalog.Ident{k.copyName(o.Ident, o.Topic)}); t == nil {
				return nil, err
			}
		}
		t, err := o.find(ctx, cfg, k, names)
		if err != nil {
			return nil, err
		}
		if t == nil {
			continue
		}
		writer := t.Offsets.Owner.Incarnation
		forks, err := o.Forks(ctx, writer)
		if err != nil {
			return nil, err
		}
		// If an ancestor wrote the table last, the later ancestors have used it without a commit.
		if base, _ := descent(forks); base >= nearest || base == writer {
			t.Meta = withOffsetColumns(t.Meta)
			found, nearest = t, max(nearest, base)
		}
	}
	if found == nil {
		return nil, nil
	}
	return o.beforeRebuilds(ctx, found)
}

// descent returns Base and Pasts of a topic's forks. A partition that was added later has neither.
func descent(forks map[int32]Fork) (base uint64, pasts []PointInTime) {
	for _, p := range slices.Sorted(maps.Keys(forks)) {
		if f := forks[p]; f.Base != 0 {
			return f.Base, f.Pasts
		}
	}
	return 0, nil
}

// outdated reports whether a restore requires a new table in place of the topic's table t.
func (h *tableInheritor) outdated(ctx context.Context, t *snapshot.Table) (bool, error) {
	forks, known, err := h.cfg.forksOf(ctx, t)
	if err != nil || !known {
		return false, err
	}
	_, pasts := descent(forks)
	lost, aborted := false, false
	for p, m := range t.Offsets.Marks {
		lost = lost || m.End > forks[p].End
		aborted = aborted || slices.ContainsFunc(forks[p].Uncommitted, func(first record.Offset) bool { return first < m.End })
	}
	if len(pasts) == 0 {
		// Lost records stop the table (diverged.go). The committer removes the rows of aborted
		// transactions in place if it can (aborted.go).
		return !lost && aborted && !losesAborted(t), nil
	}
	// After an earlier restore, the table may have other records at the same offsets.
	if lost || aborted || t.Offsets.Owner.Incarnation > pasts[0].Source {
		return true, nil
	}
	if then, err := h.own().beforeRebuilds(ctx, t); err != nil || then != t {
		return err == nil, err
	}
	u, err := undoAll(ctx, t, pasts)
	return len(u.before) > 0, err
}
