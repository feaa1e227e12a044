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
//	orders ── orders ── sales ── TRUNCATE     sales may be the new name of orders
//	orders ── sales ── orders ── TRUNCATE     orders may have had the name sales for a while
//	position 90 ── TRUNCATE at position 7     another server, whose positions are lower
//
// Partitions lag and Connect repeats events, so only the time in the source says which is newer.

// sourceTablesMax limits the source tables that a table keeps. Those with the newest events stay.
const sourceTablesMax = 1024

// sourceTime is source.ts_ms, and then the position in a binlog, whose times may be whole seconds.
type sourceTime [2]int64

func (t sourceTime) after(other sourceTime) bool { return slices.Compare(t[:], other[:]) > 0 }

func (e *event) sourceTime() sourceTime {
	if e.traits&mode.FromBinlog != 0 {
		return sourceTime{e.sourceMillis, e.position}
	}
	return sourceTime{e.sourceMillis}
}

// SourceTables has what the events of a topic have shown of each source table.
type SourceTables map[mode.SourceID]sourceState

type sourceState struct {
	// First and Last are the times of the oldest and the newest event. First is zero if a snapshot has
	// read the table under this name, or if a possible rename was reported.
	First sourceTime `json:"first,omitzero"`
	Last  sourceTime `json:"last"`
	// Began is the time of the oldest event of any kind, and Written that of the newest one that is no
	// truncate. PauseMillis is at least the longest time between two events.
	Began       sourceTime `json:"began,omitzero"`
	Written     sourceTime `json:"written,omitzero"`
	PauseMillis int64      `json:"pause,omitempty"`
	// Truncated is the time of the newest truncate.
	Truncated sourceTime `json:"truncated,omitzero"`
	// HadRows says that the oldest event is an update or a delete, so the table was not new.
	HadRows bool `json:"had_rows,omitempty"`
	// Reported says that a truncate was reported for the rows with this name, after their last event.
	Reported bool `json:"reported,omitempty"`
	// Empty says that the newest event is a truncate.
	Empty bool `json:"empty,omitempty"`
	// Position is the highest one in the newest Era, and Millis is the time of its event.
	Era      int   `json:"era,omitempty"`
	Position int64 `json:"position,omitempty"`
	Millis   int64 `json:"millis,omitempty"`
	// Key is that of the newest event, once the topic has had several layouts of keys.
	Key []mode.KeyField `json:"key,omitempty"`
}

func (s *sourceState) add(e *event, era int) {
	at := e.sourceTime()
	s.Began = cmp.Or(s.Began, s.First, s.Last) // the state of an older version lacks it
	s.PauseMillis = max(s.PauseMillis, at[0]-cmp.Or(s.Last, at)[0], s.Began[0]-at[0])
	if s.Began.after(at) {
		s.Began, s.HadRows = at, e.traits&mode.HadRow != 0
	}
	if e.effect == mode.Truncate && at.after(s.Truncated) {
		s.Truncated = at
	}
	if e.effect != mode.Truncate && at.after(s.Written) {
		s.Written, s.Reported = at, false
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

// mayHaveBeen reports whether a table may have had the name of another one for a while, before it
// was truncated under its own name again.
func (s sourceState) mayHaveBeen(other sourceState) bool {
	// All events of the other name must fit into a pause. That leaves out tables that are written side
	// by side, and those that a snapshot has read, whose First is zero.
	inPause := other.First.after(s.Began) && s.Truncated.after(other.Last) && other.Last[0]-other.First[0] <= s.PauseMillis
	// Without one of these signs, the events are those of an old partition and its successor.
	return inPause && (other.HadRows || s.Written.after(other.Last))
}

// reportOtherNames marks the names under which a truncated table may still have rows. It reports
// whether one of them is new.
func (all SourceTables) reportOtherNames(source mode.SourceID) (found bool) {
	s := all[source]
	for id, other := range all { // the order does not matter
		if id != source && !other.Empty && !other.Reported && s.mayHaveBeen(other) {
			other.Reported = true
			all[id], found = other, true
		}
	}
	return found
}

// String returns what a table keeps between rounds.
func (all SourceTables) String() string {
	if len(all) == 0 {
		return ""
	}
	text, _ := json.Marshal(all) // texts and numbers never fail
	return string(text)
}

// CheckSources returns an error if a source table has changed to a key that the topic has had
// before. kept is the text of the last result, and layouts is the result of CheckLayouts. With the
// result next, the same round passes. Call it before Plan.
func (r *Round) CheckSources(kept, layouts string) (next SourceTables, conflict error) {
	var before SourceTables
	if json.Unmarshal([]byte(kept), &before) != nil || before == nil {
		before = SourceTables{}
	}
	next = maps.Clone(before)
	known, keyAt := parseLayouts(layouts), map[mode.SourceID]sourceTime{}
	for i := range r.events {
		e := &r.events[i]
		if e.source == 0 {
			continue
		}
		s, seen := next[e.source]
		if !seen {
			s.First, s.HadRows = e.sourceTime(), e.traits&mode.HadRow != 0
		}
		s.add(e, r.truncated.era(e.row))
		if at := e.sourceTime(); len(known) > 1 && e.layout > 0 && at.after(before[e.source].Last) {
			key := r.layouts[e.layout-1].Layout.Fields
			if conflict == nil {
				conflict = checkKeyChange(known, before[e.source].Key, key, e.row)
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
	return next, conflict
}

// checkKeyChange returns an error if two keys have known layouts that cannot be compared.
func checkKeyChange(known []*mode.KeyLayout, from, to []mode.KeyField, row RowID) error {
	if from == nil || slices.Equal(from, to) {
		return nil
	}
	find := func(fields []mode.KeyField) int {
		return slices.IndexFunc(known, func(l *mode.KeyLayout) bool { return l.Merge(&mode.KeyLayout{Fields: fields}) })
	}
	i, j := find(from), find(to)
	if i < 0 || j < 0 || known[i].Renames(known[j]) {
		return nil
	}
	return fmt.Errorf("the key at partition %d offset %d is %s, but the last key of its source table was %s", row.Partition, row.Offset, known[j], known[i])
}

// UnsureTruncates counts the source tables whose truncates may leave rows behind, as this round
// shows. all is the result of CheckSources, and notes the reported renames. Call it before Plan.
func (r *Round) UnsureTruncates(all SourceTables) int64 {
	// A table whose events end before those of another begin may be that table under its old name.
	var firstEnd *sourceTime
	for _, s := range all { // the order does not matter
		if !s.Empty && (firstEnd == nil || firstEnd.after(s.Last)) {
			firstEnd = &s.Last
		}
	}
	unsure := map[mode.SourceID]bool{}
	var oldest sourceTime
	for _, e := range r.events {
		if at := e.sourceTime(); e.source != 0 && e.sourceMillis > 0 && (oldest == sourceTime{} || oldest.after(at)) {
			oldest = at
		}
		if e.effect != mode.Truncate {
			continue
		}
		// The truncate does not end an event with a higher position, although that event is older.
		if s := all[e.source]; e.position > 0 && e.position < s.Position && e.sourceMillis > s.Millis && r.truncated.era(e.row) == s.Era {
			unsure[e.source] = true
		}
	}
	// A truncate is checked in its own round, and again when older events arrive.
	for _, source := range slices.Sorted(maps.Keys(all)) {
		s := all[source]
		if oldest == (sourceTime{}) || oldest.after(s.Truncated) {
			continue
		}
		if firstEnd != nil && s.First.after(*firstEnd) {
			s.First = sourceTime{}
			all[source], unsure[source] = s, true
		}
		if all.reportOtherNames(source) {
			unsure[source] = true
		}
	}
	return int64(len(unsure))
}
