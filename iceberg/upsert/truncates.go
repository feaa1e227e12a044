package upsert

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"tidewater/iceberg/mode"
	"tidewater/internal/record"
)

// A truncate of a source table is one record in one partition. The other partitions may be ahead
// of it or behind it, so positions in the source decide, and not the order of arrival:
//
//	partition 0   put 10 ── TRUNCATE 20 ── put 30
//	partition 1   put 25                              read before the truncate; its row stays
//	partition 2   ──────────────────────── put 15     read after it; it gets no row
//
// The table keeps the last truncate of each source table. A truncate without a position ends all
// before it in the log, which is defined only in a topic with one partition.
//
// The positions of a restored database start lower. An operator then resets them, which divides the
// log into eras. Positions count within an era, and a truncate ends all changes of earlier eras.

// Each snapshot repeats the truncates, so they are limited.
const (
	// A table with more than pointsKept truncates drops those from pointAgeMillis before the newest.
	pointsKept, pointAgeMillis = 32, 7 * 24 * 3600 * 1000
	pointsMax                  = 1024
	resetsMax                  = 16
)

// Errors that stop a table.
var (
	// ErrNoPosition reports a truncate that cannot be ordered against the records of other partitions.
	ErrNoPosition = errors.New("it truncates the table, but has no source.lsn or binlog position to say which records of the other partitions are older")
	// ErrManyTruncates reports that the table cannot keep another truncate.
	ErrManyTruncates = fmt.Errorf("more than %d of its source tables were truncated within a week", pointsMax)
)

// Origin says where and when a change was made.
type Origin struct {
	Row    RowID
	Source mode.SourceID
	// Position is that in the source, or 0. Millis is the timestamp of the record, and SourceMillis the
	// time in the source, or else Millis.
	Position, Millis, SourceMillis int64
}

// OriginOf returns the origin of a record's change.
func OriginOf(partition int32, rec *record.Record, c mode.Change) Origin {
	return Origin{RowID{partition, int64(rec.Offset)}, c.Source, c.Position, rec.Timestamp, cmp.Or(c.SourceMillis, rec.Timestamp)}
}

// Truncates says which changes the truncates of a topic have ended. The zero value is none.
type Truncates struct {
	points map[truncateScope]truncatePoint
	// latest has all points of an era as one, for changes that name no source table.
	latest map[int]truncatePoint
	// resets has the offsets at which each era but the first begins.
	resets []map[int32]int64
	// Due says that the table may still have older rows, which the next round removes.
	Due bool
}

// truncateScope is a source table in an era. The source 0 stands for all tables.
type truncateScope struct {
	source mode.SourceID
	era    int
}

type truncatePoint struct {
	// These are from the Origin of the truncate with the highest position.
	position, millis, sourceMillis int64
	// offset is that of the last truncate without a position.
	offset int64
}

func (p truncatePoint) merge(other truncatePoint) truncatePoint {
	if other.position > p.position {
		p, other = other, p
	}
	p.offset = max(p.offset, other.offset)
	return p
}

func (t *Truncates) era(row RowID) (era int) {
	for i, starts := range t.resets {
		if row.Offset >= starts[row.Partition] {
			era = i + 1
		}
	}
	return era
}

// Add adds a record that truncates. It returns false for one that is known, as when Connect repeats
// it after a crash.
func (t *Truncates) Add(o Origin) bool {
	p := truncatePoint{position: o.Position, millis: o.Millis, sourceMillis: o.SourceMillis}
	if o.Position == 0 {
		p = truncatePoint{offset: o.Row.Offset}
	}
	return t.add(truncateScope{o.Source, t.era(o.Row)}, p)
}

func (t *Truncates) add(scope truncateScope, p truncatePoint) bool {
	if t.points == nil {
		t.points, t.latest = map[truncateScope]truncatePoint{}, map[int]truncatePoint{}
	}
	old := t.points[scope]
	t.points[scope], t.latest[scope.era] = old.merge(p), t.latest[scope.era].merge(p)
	return t.points[scope] != old
}

// Len returns the number of truncated source tables. Each era counts separately.
func (t *Truncates) Len() int { return len(t.points) }

// Ends reports whether a change is from before a truncate of its source table.
func (t *Truncates) Ends(o Origin, hasRow bool) bool {
	ended, _ := t.judge(o, hasRow)
	return ended
}

// StillReplaces reports whether a row that a truncate has ended removes the earlier row of its key.
// A snapshot copies each row of a partitioned table twice: as one of the parent, and as one of its
// partition. A truncate names only the partition.
func (t *Truncates) StillReplaces(o Origin, traits mode.Traits) bool {
	_, proven := t.judge(o, true)
	return proven && traits&mode.FromSnapshot != 0
}

// judge is Ends. proven is false if the position says that the change is older, but its time says
// that it is newer.
func (t *Truncates) judge(o Origin, hasRow bool) (ended, proven bool) {
	if len(t.points) == 0 || !hasRow && o.Position == 0 && o.Source == 0 {
		return false, false // a tombstone may be for any table, and always counts
	}
	first := t.era(o.Row)
	for era := first; era <= len(t.resets); era++ {
		p := t.latest[era]
		if o.Source != 0 {
			p = t.points[truncateScope{o.Source, era}].merge(t.points[truncateScope{0, era}])
		}
		switch {
		// The topic had one partition at a truncate without a position. All others were added later.
		case o.Row.Partition == 0 && p.offset > 0 && o.Row.Offset < p.offset:
			return true, true
		case p.position == 0:
		// The rows of an incremental snapshot have no position, so their timestamps decide.
		case era > first, o.Position == 0 && hasRow && o.Millis < p.millis:
			return true, true
		case o.Position > 0 && o.Position < p.position:
			ended, proven = true, o.SourceMillis <= p.sourceMillis
		}
	}
	return ended, proven
}

// Reset starts a new era at these offsets.
func (t *Truncates) Reset(starts map[int32]int64) error {
	if len(t.resets) >= resetsMax {
		return fmt.Errorf("its positions were reset %d times, which is the limit: give the connector a new topic.prefix", resetsMax)
	}
	t.resets = append(t.resets, starts)
	return nil
}

// CopyResets gives t the eras of another table of the same log, which has read at least as far.
func (t *Truncates) CopyResets(from Truncates) { t.resets = slices.Clone(from.resets) }

// kept returns the scopes that a table keeps between rounds, sorted.
func (t *Truncates) kept() (scopes []truncateScope) {
	newest := int64(0)
	for p := range maps.Values(t.points) {
		newest = max(newest, p.sourceMillis)
	}
	for scope, p := range t.points {
		if p.position > 0 && (len(t.points) <= pointsKept || p.sourceMillis >= newest-pointAgeMillis) {
			scopes = append(scopes, scope)
		}
	}
	slices.SortFunc(scopes, func(a, b truncateScope) int {
		return cmp.Or(cmp.Compare(a.era, b.era), cmp.Compare(a.source, b.source))
	})
	return scopes
}

const dueSuffix, resetPrefix = " due", "reset"

// String returns what a table keeps between rounds (docs/formats/table.md). It lacks the truncates
// without a position.
func (t Truncates) String() string {
	var entries []string
	for _, scope := range t.kept() {
		p := t.points[scope]
		entries = append(entries, fmt.Sprint(p.position, p.millis, p.sourceMillis, scope.source, scope.era))
	}
	for _, starts := range t.resets {
		entry := []byte(resetPrefix)
		for _, partition := range slices.Sorted(maps.Keys(starts)) {
			entry = fmt.Appendf(entry, " %d:%d", partition, starts[partition])
		}
		entries = append(entries, string(entry))
	}
	text := strings.Join(entries, ",")
	if t.Due && text != "" {
		text += dueSuffix
	}
	return text
}

// ParseTruncates reverses String. A number that the text lacks is 0.
func ParseTruncates(text string) (t Truncates) {
	text, t.Due = strings.CutSuffix(text, dueSuffix)
	for entry := range strings.SplitSeq(text, ",") {
		if offsets, ok := strings.CutPrefix(entry, resetPrefix); ok {
			starts := map[int32]int64{}
			for word := range strings.FieldsSeq(offsets) {
				var start RowID
				_, _ = fmt.Sscanf(word, "%d:%d", &start.Partition, &start.Offset)
				starts[start.Partition] = start.Offset
			}
			_ = t.Reset(starts) // String writes no more than fit
			continue
		}
		var p truncatePoint
		var scope truncateScope
		if _, _ = fmt.Sscan(entry, &p.position, &p.millis, &p.sourceMillis, &scope.source, &scope.era); p.position > 0 && len(t.points) < pointsMax {
			t.add(scope, p)
		}
	}
	return t
}
