package upsert

import (
	"math"
	"slices"
	"sort"

	"tidewater/iceberg/mode"
)

// A placeholder stands for the value of the row's previous version. In the log that is the key's
// previous record, with two exceptions.
//
// Connect repeats events after a crash. A repeated update may find only a later version of its key,
// even of another row of the source. Its values are then ahead of its position. That ends right
// when the repetition reaches that version, so such a row only notes how far ahead it is
// (valuesHeader).
//
// A changed primary key is a delete of the old key and an insert of the new one, with one position
// and often in two partitions. Values that are ahead must not pass to the new key, because no later
// event would correct them. So the insert takes its values only from:
//
//  1. the new key's own row, if that is from this position or a later one;
//  2. the row that the delete with this position has removed, unless its values are ahead.
//
// A header of the insert has the old key, but in another encoding, and without the field that a
// router adds. So the position pairs the two events.
//
// The insert often comes a moment before the delete. The old key's row may still lack an update
// then, so the round should wait (Plan.Early). If the delete does not come, the values are null.

const (
	// oldKeysMax bounds how many changes of a primary key a row is followed back in one round.
	oldKeysMax = 8
	// removalsMax is how many deletes of earlier rounds a Table remembers, and formerFilesMax how many
	// files of their rows.
	removalsMax, formerFilesMax = 4096, 16
	// Each delete takes removalBytes. A Table remembers removalsMin of them even if memory is short.
	removalBytes, removalsMin = 56, 512
	// sourcesMax bounds the sources of all rows of a round, each of which takes about sourceBytes.
	// stepsMax bounds keyHistory.steps. Repeated events make both grow with the square of the records.
	sourcesMax, sourceBytes, stepsMax = 128 << 10, 512, 64 << 20
)

// valueSource is an earlier row that may have the values for a placeholder.
type valueSource struct {
	key     keyHash
	row     RowID
	inRound bool
	// ahead is the highest position of the round's events on the way to the row.
	ahead int64
	// A row of the table counts only if its position is at least positionMin, and its values are not
	// ahead of aheadMax.
	positionMin, aheadMax int64
}

// eventID identifies an event of the source, however often Connect sends it.
type eventID struct {
	key      keyHash
	position int64
}

// keyChange identifies a changed primary key: its position, its source table and its time there.
type keyChange [3]int64

func (c keyChange) compare(o keyChange) int { return slices.Compare(c[:], o[:]) }

// keyChange returns the change of which e is the delete or the insert.
func (e *event) keyChange() (_ keyChange, ok bool) {
	return keyChange{e.position, int64(e.source), e.sourceMillis}, e.traits&mode.ChangesKey != 0
}

// deletedRow is the delete of a changed primary key, and the row that it has removed. The offset is
// -1 if there was none.
type deletedRow struct {
	keyChange
	key keyHash
	row RowID
}

// keyHistory is what a round and its table have of each key. Both are sorted by key, and events
// then by partition and offset.
type keyHistory struct {
	events  []event
	before  []indexEntry
	removed []deletedRow // by earlier rounds, sorted
	// first has the index of the first event of each change, and deletes that of the first delete of
	// each changed key. firstOf fills both.
	first   map[eventID]int
	deletes map[keyChange]int
	// steps counts the events that were looked at in other keys and partitions. Any number of records
	// can belong to the same delete.
	steps int
	// early is Plan.Early.
	early int64
}

func (h *keyHistory) exhausted() bool { return h.steps > oldKeysMax*len(h.events) }

func (h *keyHistory) inTable(key keyHash) []indexEntry {
	before := h.before[sort.Search(len(h.before), func(i int) bool { return h.before[i].key.compare(key) >= 0 }):]
	return before[:sort.Search(len(before), func(i int) bool { return before[i].key != key })]
}

// firstOf returns the index of the first event of a change.
func (h *keyHistory) firstOf(c eventID) (int, bool) {
	if h.first == nil {
		h.first, h.deletes = map[eventID]int{}, map[keyChange]int{}
		for i, e := range h.events {
			// After a change of the converter, Connect repeats an event in another partition.
			before := func(j int) bool { return e.row.Partition != h.events[j].row.Partition && e.millis < h.events[j].millis }
			if j, seen := h.first[eventID{e.key, e.position}]; e.position > 0 && (!seen || before(j)) {
				h.first[eventID{e.key, e.position}] = i
			}
			if change, ok := e.keyChange(); ok && e.gone {
				if j, seen := h.deletes[change]; !seen || before(j) {
					h.deletes[change] = i
				}
			}
		}
	}
	i, ok := h.first[c]
	return i, ok
}

// follows reports whether event i follows another one of its key in its partition.
func (h *keyHistory) follows(i int) bool {
	return i > 0 && h.events[i-1].key == h.events[i].key && h.events[i-1].row.Partition == h.events[i].row.Partition
}

// previous returns the index of the key's event before event i, or -1 if the round has none.
func (h *keyHistory) previous(i int) int {
	e, best := h.events[i], -1
	if h.follows(i) {
		best = i - 1
	}
	// New partitions move a key, and so does each change of its schema. It may also return.
	at := sort.Search(i, func(j int) bool { return h.events[j].key == e.key })
	for at < len(h.events) && h.events[at].key == e.key {
		rest, partition := h.events[at:], h.events[at].row.Partition
		n := sort.Search(len(rest), func(j int) bool { return rest[j].key != e.key || rest[j].row.Partition != partition })
		if partition != e.row.Partition {
			h.steps++
			older := sort.Search(n, func(j int) bool { return rest[j].millis >= e.millis })
			if older > 0 && (best < 0 || rest[older-1].millis > h.events[best].millis) {
				best = at + older - 1
			}
		}
		at += n
	}
	return best
}

// carries returns the rows that need values. ok is false if the round has to be shorter.
func (h *keyHistory) carries() (all []*partialRow, ok bool) {
	sources := 0
	last := true // no later row of the key and partition has been seen
	for i, e := range slices.Backward(h.events) {
		last = last || !h.follows(i+1)
		// The last row before a delete counts, too. A changed primary key takes its values from there.
		if last && e.carries {
			from := h.sources(i)
			if sources += len(from); len(h.events) > 1 && (sources > sourcesMax || h.steps > stepsMax) {
				return nil, false
			}
			all = append(all, &partialRow{row: e.row, from: from})
		}
		last = last && e.gone
	}
	return all, true
}

// sources returns the rows that may have the values for event i, the best first. They end with the
// first one that has no placeholder.
func (h *keyHistory) sources(i int) (from []valueSource) {
	way := valueSource{aheadMax: math.MaxInt64}
	add := func(key keyHash, row RowID, inRound bool, positionMin int64) {
		from = append(from, valueSource{key, row, inRound, way.ahead, positionMin, way.aheadMax})
	}
	for detours := 0; ; {
		e := h.events[i]
		change, moved := e.keyChange()
		first, repeated := h.firstOf(eventID{e.key, e.position})
		// Other events may lie between a repeated event and its first record, so go there directly.
		if repeated && first != i && !h.events[first].gone {
			if first > i {
				detours++
			}
			i = first
		} else {
			if moved {
				if e.position == 0 {
					return from
				}
				for _, own := range h.inTable(e.key) {
					if own.row.Offset >= 0 {
						add(own.key, own.row, false, e.position)
					}
				}
				way.aheadMax = min(way.aheadMax, e.position)
				at, removed := slices.BinarySearchFunc(h.removed, change, deletedRow.compare)
				if removed && h.removed[at].row.Offset >= 0 {
					add(h.removed[at].key, h.removed[at].row, false, 0)
				}
				var ok bool
				if i, ok = h.deletes[change]; !ok {
					if !removed {
						h.early = max(h.early, e.millis)
					}
					return from
				}
			}
			key, before := h.events[i].key, h.previous(i)
			if moved || before != i-1 || !h.follows(i) {
				detours++
			}
			if detours > oldKeysMax || moved && h.exhausted() || h.steps > stepsMax {
				return from
			}
			if i = before; i < 0 {
				for _, old := range h.inTable(key) {
					if !old.gone {
						add(key, old.row, false, 0)
					}
				}
				return from
			}
		}
		if detours > 0 {
			h.steps++
		}
		e = h.events[i]
		if e.gone || e.position > way.aheadMax || detours > 0 && h.exhausted() {
			return from
		}
		way.ahead = max(way.ahead, e.position)
		if add(e.key, e.row, true, 0); !e.carries || len(from) > sourcesMax {
			return from
		}
	}
}

// removals returns the newest deletes of changed keys in the earlier rounds and in this one,
// sorted. awaited is Plan.awaited.
func (h *keyHistory) removals() (all []deletedRow, awaited []RowID) {
	all = slices.Clip(h.removed)
	inserted := map[keyChange]bool{}
	for i, e := range h.events {
		change, ok := e.keyChange()
		if !ok || e.position == 0 || h.steps > stepsMax {
			continue
		} else if !e.gone {
			inserted[change] = true
			continue
		}
		old := indexEntry{gone: true}
		if before := h.previous(i); before >= 0 {
			old = h.events[before].indexEntry
		} else if rows := h.inTable(e.key); len(rows) == 1 {
			old = rows[0]
		}
		if old.gone {
			old.row.Offset = -1
		}
		all = append(all, deletedRow{change, e.key, old.row})
	}
	if len(all) == len(h.removed) {
		return all, nil
	}
	for _, d := range all[len(h.removed):] {
		if d.row.Offset >= 0 && !inserted[d.keyChange] {
			awaited = append(awaited, d.row)
		}
	}
	slices.SortFunc(awaited, RowID.compare)
	// A repeated delete may remove another row, so the first one stays.
	slices.SortStableFunc(all, func(a, b deletedRow) int { return a.compare(b.keyChange) })
	all = slices.CompactFunc(all, func(a, b deletedRow) bool { return a.keyChange == b.keyChange })
	return slices.Clone(all[max(len(all)-removalsMax, 0):]), awaited
}
