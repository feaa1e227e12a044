package commit

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	icetable "github.com/apache/iceberg-go/table"

	"tidewater/catalog"
	"tidewater/iceberg/columns"
	"tidewater/iceberg/scan"
	"tidewater/internal/record"
)

// Which table has the history of a restored log, and how much of it. inherit.go has the steps.

// Past describes a restore to a past time. The zero value stands for none.
type Past struct {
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
	Past Past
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

const rowsTable, deadTable tableKind = "", DeadSuffix

// with returns the name of a table of this kind with a further suffix. Catalogs limit the length of
// names, so it shortens the topic's part.
func (k tableKind) with(ident catalog.Ident, format string, args ...any) catalog.Ident {
	suffix := string(k) + fmt.Sprintf(format, args...)
	return catalog.Ident{Namespace: ident.Namespace, Name: ident.Name[:min(len(ident.Name), catalog.LevelBytesMax-len(suffix))] + suffix}
}

// copyName is the name of a table while it gets its history.
func (k tableKind) copyName(ident catalog.Ident, topic record.TopicID) catalog.Ident {
	return k.with(ident, "__restoring_%x", topic[:idDigits/2])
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
		return deadNames(ident, topic)
	}
	return append([]catalog.Ident{ident}, asideNames(ident, topic)...)
}

// find returns the first table among names that is the origin's and of this kind, or nil.
func (o *Origin) find(ctx context.Context, cfg *Config, k tableKind, names []catalog.Ident) (*table, error) {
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
		if owner, _ := OwnerOf(got.Metadata); owner == o.Topic && columns.OfDeadLetters(got.Metadata.Schemas()) == (k == deadTable) {
			offsets, err := ParseOffsets(got.Metadata.Properties()[PropertyOffsets])
			return &table{cfg: cfg, ident: name, fs: cfg.FS, meta: got.Metadata, offsets: offsets}, err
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
func (o *Origin) table(ctx context.Context, cfg *Config, k tableKind) (found *table, _ error) {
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
		writer := t.offsets.Owner().Incarnation
		forks, err := o.Forks(ctx, writer)
		if err != nil {
			return nil, err
		}
		// If an ancestor wrote the table last, the later ancestors have used it without a commit.
		if base, _ := descent(forks); base >= nearest || base == writer {
			found, nearest = t, max(nearest, base)
		}
	}
	return found, nil
}

// descent returns Base and Pasts of a topic's forks. A partition that was added later has neither.
func descent(forks map[int32]Fork) (base uint64, pasts []Past) {
	for _, p := range slices.Sorted(maps.Keys(forks)) {
		if f := forks[p]; f.Base != 0 {
			return f.Base, f.Pasts
		}
	}
	return 0, nil
}

// snapshotAfter is snapshotAt for several restores in a row. The first one that goes back before an
// engine's change decides: it has replaced the table, so the later ones concern its copy.
func snapshotAfter(ctx context.Context, t *table, pasts []Past) (*icetable.Snapshot, error) {
	for _, past := range pasts {
		if s, err := snapshotAt(ctx, t, past); err != nil || s != nil && s.SnapshotID != head(t.meta) {
			return s, err
		}
	}
	return t.meta.CurrentSnapshot(), nil
}

// snapshotAt returns the snapshot of a table whose rows a restored topic gets. That is the newest
// one, unless an engine has changed rows after the time of the restore and the table still has the
// snapshot from before. The result is nil for an empty table.
//
// The times of our own snapshots do not matter: their later rows are left out by offset.
func snapshotAt(ctx context.Context, t *table, past Past) (*icetable.Snapshot, error) {
	newest := t.meta.CurrentSnapshot()
	// Dead letters must reach as far as the topic's table, or the letters in between would be lost.
	if past.At.IsZero() || columns.OfDeadLetters(t.meta.Schemas()) {
		return newest, nil
	}
	before, ancestry := newest, t.ancestry(head(t.meta))
	for i, s := range ancestry {
		_, ours := property(&s, SummarySeq)
		if ours && s.Summary.Operation == icetable.OpOverwrite {
			break // a truncation: earlier snapshots have rows that the log does not have
		}
		if ours || s.Summary != nil && s.Summary.Operation == icetable.OpReplace {
			continue
		}
		// A change since the restore was meant for the restored topic's table.
		if !past.Restored.IsZero() && s.TimestampMs > past.Restored.UnixMilli() {
			return newest, nil
		}
		if s.TimestampMs <= past.At.UnixMilli() || i+1 == len(ancestry) {
			break
		}
		before = &ancestry[i+1]
	}
	if before == newest {
		return newest, nil
	}
	if _, known, err := offsetsAt(ctx, t, before.SnapshotID); !known {
		return newest, err
	}
	return before, nil
}

// history is the part of a table that a restored topic gets.
type history struct {
	rows *scan.Table
	// marks say how far the rows reach. cut has the partitions in which the table has further rows,
	// with the first offset of those.
	marks map[int32]Mark
	cut   map[int32]record.Offset
	// forks say where the new log may have aborted transactions. aborted has their rows.
	forks   map[int32]Fork
	aborted abortedRows
}

// history returns the part of the origin's table t that matches the new log.
func (o *Origin) history(ctx context.Context, t *table) (*history, error) {
	forks, err := o.Forks(ctx, t.offsets.Owner().Incarnation)
	if err != nil {
		return nil, err
	}
	_, pasts := descent(forks)
	s, err := snapshotAfter(ctx, t, append(slices.Clone(pasts), o.Past))
	if err != nil {
		return nil, err
	}
	h := &history{rows: scan.At(t.fs, t.ident, t.meta).AsOf(s), marks: maps.Clone(t.offsets.Marks), cut: map[int32]record.Offset{}, forks: forks}
	// The table's property does not describe an earlier snapshot, or a main that was rolled back.
	then := &table{cfg: t.cfg, ident: t.ident, fs: t.fs, meta: h.rows.Metadata, offsets: t.offsets}
	if then.checkAncestry() != nil {
		ends, err := endsAt(ctx, then)
		if err == nil && ends == nil {
			ends, err = reached(ctx, then)
		}
		if err != nil {
			return nil, err
		}
		for p, m := range h.marks {
			h.marks[p] = m.backTo(min(max(ends[p], m.Start), m.End))
			h.cut[p] = h.marks[p].End
		}
	}
	found, err := t.storedDivergence()
	if err != nil {
		return nil, err
	}
	then.compareForks(forks, found)
	for p, m := range h.marks {
		if at, ok := found[p]; ok && at < m.End {
			h.cut[p], m = at, m.backTo(at)
		}
		// The epochs of a mounted log say nothing about those of its origin.
		h.marks[p] = Mark{Start: m.Start, End: m.End, Epoch: -1}
	}
	return h, nil
}

// outdated reports whether a restore requires a new table in place of the topic's table t.
func outdated(ctx context.Context, t *table) (bool, error) {
	if !t.restored() || t.cfg.Forks == nil {
		return false, nil
	}
	forks, known, err := t.cfg.Forks(ctx, t.offsets.Owner().Incarnation)
	if err != nil || !known {
		return false, err
	}
	_, pasts := descent(forks)
	lost, aborted := false, false
	for p, m := range t.offsets.Marks {
		lost = lost || m.End > forks[p].End
		aborted = aborted || slices.ContainsFunc(forks[p].Uncommitted, func(first record.Offset) bool { return first < m.End })
	}
	if len(pasts) == 0 {
		// Lost records stop the table (diverged.go). The committer removes the rows of aborted
		// transactions in place if it can (aborted.go).
		return !lost && aborted && !truncatable(t), nil
	}
	// After an earlier restore, the table may have other records at the same offsets.
	if lost || aborted || t.offsets.Owner().Incarnation > pasts[0].Source {
		return true, nil
	}
	s, err := snapshotAfter(ctx, t, pasts)
	return s != nil && s.SnapshotID != head(t.meta), err
}

// noTable reports whether a table does not exist, or cannot.
func noTable(err error) bool {
	return errors.Is(err, catalog.ErrNoTable) || errors.Is(err, catalog.ErrNoNamespace)
}
