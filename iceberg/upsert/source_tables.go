package upsert

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"tidewater/iceberg/mode"
)

// Some changes of a source table have no event, and show only in the order of other events:
//
//	key (id) ── key (code) ── key (id)        the table has returned to an earlier key
//	orders ── orders ── sales ── TRUNCATE     sales may be the new name of orders, or its partition
//	position 90 ── TRUNCATE at position 7     another server, whose positions are lower
//
// Partitions lag and Connect repeats events, so only the time in the source says which is newer.

// sourceTablesMax limits the source tables that a table keeps. Those with the newest events stay.
const sourceTablesMax = 1024

// A key is long above shortKeyBytesMax. Each field counts as its texts and keyFieldBytes.
const shortKeyBytesMax, keyFieldBytes = 256, 24

// sourceTime is source.ts_ms, and then the position in a binlog, whose times may be whole seconds.
type sourceTime [2]int64

func (t sourceTime) after(other sourceTime) bool { return slices.Compare(t[:], other[:]) > 0 }

func (e *event) sourceTime() sourceTime {
	if e.traits&mode.FromBinlog != 0 {
		return sourceTime{e.sourceMillis, e.position}
	}
	return sourceTime{e.sourceMillis}
}

// SourceTables has what the events of a topic have shown of each source table. All collections of
// MongoDB share the id 0.
type SourceTables map[mode.SourceID]sourceState

type sourceState struct {
	// First and Last are the times of the oldest and the newest event. First is zero if a snapshot has
	// read the table under this name, because its times may be from another clock.
	First sourceTime `json:"first,omitzero"`
	Last  sourceTime `json:"last"`
	// Truncated is the time and the position of the newest truncate, and Reported those of the last
	// one that was reported.
	Truncated sourceTime `json:"truncated,omitzero"`
	Reported  sourceTime `json:"reported,omitzero"`
	// Empty says that the newest event is a truncate.
	Empty bool `json:"empty,omitempty"`
	// Position is the highest one in the newest Era, and Millis is the time of its event.
	Era      int   `json:"era,omitempty"`
	Position int64 `json:"position,omitempty"`
	Millis   int64 `json:"millis,omitempty"`
	// Sent is the timestamp of the oldest record. SnapshotSent is that of the first record of the
	// newest full snapshot (stale_rows.go).
	Sent             int64 `json:"sent,omitempty"`
	SnapshotSent     int64 `json:"snapshot_sent,omitempty"`
	SnapshotPosition int64 `json:"snapshot_position,omitempty"`
	// Without positions, only a change separates two snapshots. ChangeSent is the timestamp of the
	// newest change, and SnapshotAfter that of one before the newest snapshot.
	ChangeSent    int64 `json:"change_sent,omitempty"`
	SnapshotAfter int64 `json:"snapshot_after,omitempty"`
	// Key is that of the newest event, once the topic has had several layouts of keys.
	Key []mode.KeyField `json:"key,omitempty"`
	// KeyOf replaces a long Key. It names another source table that has the same one.
	KeyOf mode.SourceID `json:"key_of,omitempty"`
}

func (s *sourceState) add(e *event, era int) {
	s.noteSnapshot(e)
	at := e.sourceTime()
	if exact := (sourceTime{e.sourceMillis, e.position}); e.effect == mode.Truncate && exact.after(s.Truncated) {
		s.Truncated = exact
	}
	if e.traits&mode.FromSnapshot != 0 {
		s.First = sourceTime{}
	} else if s.First.after(at) {
		s.First = at
	}
	// One transaction can truncate a table and fill it again.
	if at.after(s.Last) || at == s.Last && e.position >= s.Position {
		s.Last, s.Empty = at, e.effect == mode.Truncate
	}
	if era > s.Era || era == s.Era && e.position > s.Position {
		s.Era, s.Position, s.Millis = era, e.position, e.sourceMillis
	}
}

// leavesRowsOf reports whether another name may have rows from before the last truncate of s, which
// no earlier report covers. No event says whether that name is of the same table, or of its parent.
func (s *sourceState) leavesRowsOf(other *sourceState) bool {
	return !other.Empty && s.Truncated.after(other.Truncated) && !other.First.after(s.Truncated) && other.Last[0] >= s.Reported[0]
}

// String returns what a table keeps between rounds.
func (all SourceTables) String() string {
	if len(all) == 0 {
		return ""
	}
	text, _ := json.Marshal(all) // texts and numbers never fail
	return string(text)
}

// parseSourceTables reverses String and shareLongKeys. A damaged text counts as none.
func parseSourceTables(text string) (all SourceTables) {
	if !decodeKept(text, &all) || all == nil {
		return SourceTables{}
	}
	for _, id := range slices.Sorted(maps.Keys(all)) {
		if s := all[id]; s.KeyOf != 0 {
			s.Key, s.KeyOf = all[s.KeyOf].Key, 0
			all[id] = s
		}
	}
	return all
}

// shareLongKeys leaves at most one long key for each known layout. A key can have 60 KB in JSON.
func (all SourceTables) shareLongKeys(known []*mode.KeyLayout) {
	owners := make([]mode.SourceID, len(known))
	for _, id := range slices.Sorted(maps.Keys(all)) {
		s, bytes := all[id], 0
		for _, f := range s.Key {
			bytes += keyFieldBytes + len(f.Name) + len(f.Type) + len(f.Unit)
		}
		if bytes <= shortKeyBytesMax {
			continue
		}
		switch i := findLayout(known, s.Key); {
		case i < 0:
			s.Key = nil // checkKeyChange ignores it
		case owners[i] == 0:
			s.Key, owners[i] = known[i].Fields, id
		default:
			s.Key, s.KeyOf = nil, owners[i]
		}
		all[id] = s
	}
}

// findLayout returns the index of a key's layout, or -1.
func findLayout(known []*mode.KeyLayout, key []mode.KeyField) int {
	return slices.IndexFunc(known, func(l *mode.KeyLayout) bool { return l.Merge(&mode.KeyLayout{Fields: key}) })
}

// CheckSources returns an error if a source table has changed to a key that the topic has had
// before. kept is the text of the last result, and layouts is the result of CheckLayouts. With the
// result next, the same round passes. Call it before Plan.
func (r *Round) CheckSources(kept, layouts string) (next SourceTables, conflict error) {
	before := parseSourceTables(kept)
	next = maps.Clone(before)
	known, keyAt := parseLayouts(layouts), map[mode.SourceID]sourceTime{}
	// One check can compare thousands of names, and says the same for all events of a source and
	// layout.
	type sourceLayout struct {
		source mode.SourceID
		layout uint32
	}
	checked := map[sourceLayout]bool{}
	for i := range r.events {
		e := &r.events[i]
		if e.source == 0 && e.traits&mode.FromCollection == 0 {
			continue
		}
		s, seen := next[e.source]
		if !seen {
			s.First, s.Sent = e.sourceTime(), e.millis
		}
		s.add(e, r.truncated.era(e.row))
		if at := e.sourceTime(); e.source != 0 && len(known) > 1 && e.layout > 0 && at.after(before[e.source].Last) {
			key := r.layouts[e.layout-1].Layout.Fields
			if from, pair := before[e.source].Key, (sourceLayout{e.source, e.layout}); conflict == nil && from != nil && !checked[pair] {
				conflict, checked[pair] = checkKeyChange(known, from, key, e.row), true
			}
			if !keyAt[e.source].after(at) {
				s.Key, keyAt[e.source] = key, at
			}
		}
		next[e.source] = s
	}
	newestFirst := slices.SortedFunc(maps.Keys(next), func(a, b mode.SourceID) int {
		return cmp.Or(cmp.Compare(next[b].Last[0], next[a].Last[0]), cmp.Compare(a, b))
	})
	for _, id := range newestFirst[min(len(next), sourceTablesMax):] {
		delete(next, id)
	}
	next.shareLongKeys(known)
	return next, conflict
}

// checkKeyChange returns an error if two keys have known layouts that cannot be compared.
func checkKeyChange(known []*mode.KeyLayout, from, to []mode.KeyField, row RowID) error {
	if slices.Equal(from, to) {
		return nil
	}
	i, j := findLayout(known, from), findLayout(known, to)
	if i < 0 || j < 0 || known[i].Renames(known[j]) {
		return nil
	}
	return fmt.Errorf("the key at partition %d offset %d is %s, but the last key of its source table was %s", row.Partition, row.Offset, known[j], known[i])
}

// UnsureTruncates counts the source tables whose truncates may leave rows behind, as this round
// shows. all is the result of CheckSources, and notes the reported truncates. Call it before Plan.
func (r *Round) UnsureTruncates(all SourceTables) int64 {
	unsure := map[mode.SourceID]bool{}
	for _, e := range r.events {
		if e.effect != mode.Truncate {
			continue
		}
		// The truncate does not end an event with a higher position, although that event is older.
		if s := all[e.source]; e.position > 0 && e.position < s.Position && e.sourceMillis > s.Millis && r.truncated.era(e.row) == s.Era {
			unsure[e.source] = true
		}
	}
	// Each round checks all truncates, because the events of another name may come late.
	states := slices.Collect(maps.Values(all))
	for source, s := range all { // the order does not matter
		for i := 0; i < len(states) && s.Truncated.after(s.Reported); i++ {
			if s.leavesRowsOf(&states[i]) {
				s.Reported = s.Truncated
				all[source], unsure[source] = s, true
			}
		}
	}
	return int64(len(unsure))
}
