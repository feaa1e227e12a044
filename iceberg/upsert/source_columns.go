package upsert

import (
	"cmp"
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"maps"
	"slices"

	"tidewater/iceberg/mode"
)

// ALTER TABLE changes old rows without an event. Only the columns of later events show it:
//
//	id a       ─►  id b               b may be the new name of a, or a was dropped and b added
//	id a x a2  ─►  id x a             a2 may have got the name a
//	id a       ─►  id    ─►  id a     the old values of a are gone
//	id         ─►  id a DEFAULT 7     the old rows have got a value
//	a (12,4)   ─►  a (10,2)           the old values of a were rounded
//
// The events do not say which values the old rows have, so the table reports these columns.

const (
	// spansMax limits the shapes that are kept of one source table, for partitions that lag.
	spansMax = 8
	// keptColumnsMax and roundColumnsMax limit the columns of all shapes of a table, and of a round.
	keptColumnsMax, roundColumnsMax = 1 << 14, 1 << 18
	// comparedMax limits the columns that a round compares, to a fraction of a second.
	comparedMax = 1 << 22
	// changedNamesMax limits the columns that a report names.
	changedNamesMax = 20
)

// roundShapes has the shapes of a round's events by their ids, which are hashes.
type roundShapes struct {
	byID    map[uint32]mode.RowShape
	columns int
	last    uint32
}

// note returns the id of a shape, or 0 if it is empty or beyond the limit.
func (s *roundShapes) note(shape mode.RowShape) uint32 {
	if len(shape) == 0 {
		return 0
	}
	if slices.Equal(shape, s.byID[s.last]) {
		return s.last
	}
	text := make([]byte, 0, 8*len(shape))
	for _, c := range shape {
		text = binary.BigEndian.AppendUint64(text, uint64(c))
	}
	if s.last = max(crc32.ChecksumIEEE(text), 1); s.byID[s.last] == nil {
		if s.columns += len(shape); s.columns > roundColumnsMax {
			return 0
		}
		s.byID[s.last] = shape
	}
	return s.last
}

// SourceColumns is what a table keeps about the columns of its source tables.
type SourceColumns struct {
	// Changes counts the changes after which old rows may differ. Names has the CRC-32 of the names of
	// the last columns that these were about.
	Changes int64    `json:"changes,omitempty"`
	Names   []uint32 `json:"names,omitempty"`
	// Spans has the shapes of each source table, the oldest first.
	Spans  map[mode.SourceID][]shapeSpan `json:"spans"`
	Shapes map[uint32]mode.RowShape      `json:"shapes"`

	compared int // up to comparedMax
}

// shapeSpan is the id of a shape, with the time and the position of its first event.
type shapeSpan struct {
	Shape uint32     `json:"shape"`
	From  sourceTime `json:"from"`
}

// ParseSourceColumns reads a result of CheckColumns. A damaged text counts as none.
func ParseSourceColumns(text string) (s SourceColumns) {
	if !decodeKept(text, &s) || s.Spans == nil || s.Shapes == nil {
		return SourceColumns{Spans: map[mode.SourceID][]shapeSpan{}, Shapes: map[uint32]mode.RowShape{}}
	}
	return s
}

// Changed reports whether Names has a column.
func (s *SourceColumns) Changed(name string) bool {
	return slices.Contains(s.Names, crc32.ChecksumIEEE([]byte(name)))
}

// CheckColumns adds the round's events to its last result, which may be empty. Call it before Plan.
func (r *Round) CheckColumns(kept string) string {
	// Only the first event of a shape in a partition says anything new.
	var firsts []*event
	last := map[mode.SourceID]*event{}
	for i := range r.events {
		e := &r.events[i]
		if before := last[e.source]; e.shape != 0 && (before == nil || before.shape != e.shape || before.row.Partition != e.row.Partition) {
			firsts, last[e.source] = append(firsts, e), e
		}
	}
	if len(firsts) == 0 {
		return kept
	}
	slices.SortStableFunc(firsts, func(a, b *event) int {
		return cmp.Or(cmp.Compare(a.sourceMillis, b.sourceMillis), cmp.Compare(a.position, b.position))
	})
	s := ParseSourceColumns(kept)
	maps.Copy(s.Shapes, r.shapes.byID)
	for _, e := range firsts {
		if s.compared > comparedMax {
			s.Changes++ // the other events may have any change
			break
		}
		s.Spans[e.source] = s.insert(s.Spans[e.source], shapeSpan{e.shape, sourceTime{e.sourceMillis, e.position}})
	}
	s.trim()
	text, _ := json.Marshal(s) // numbers never fail
	return string(text)
}

// insert adds an event to the spans of its source table, and counts the changes that it shows.
func (s *SourceColumns) insert(spans []shapeSpan, e shapeSpan) []shapeSpan {
	at := len(spans)
	for at > 0 && spans[at-1].From.after(e.From) {
		at--
	}
	switch {
	case at > 0 && spans[at-1].Shape == e.Shape, at == 0 && len(spans) >= spansMax:
	case at < len(spans) && spans[at].Shape == e.Shape:
		spans[at].From = e.From
	default:
		// An event of a partition that lags may also show a change between later spans.
		known := make([]int, len(spans))
		for i := max(at, 1); i < len(spans); i++ {
			known[i] = len(s.changedColumns(spans[:i], s.Shapes[spans[i].Shape]))
		}
		spans, known = slices.Insert(spans, at, e), slices.Insert(known, at, 0)
		for i := max(at, 1); i < len(spans); i++ {
			if names := s.changedColumns(spans[:i], s.Shapes[spans[i].Shape]); len(names) > known[i] {
				s.Changes, s.Names = s.Changes+1, append(names, s.Names...)[:min(len(names)+len(s.Names), changedNamesMax)]
			}
		}
	}
	return spans[max(len(spans)-spansMax, 0):]
}

// changedColumns returns the columns in which rows of the earlier spans may differ from the source
// once that has the shape next.
func (s *SourceColumns) changedColumns(earlier []shapeSpan, next mode.RowShape) (names []uint32) {
	before, known, gone := s.Shapes[earlier[len(earlier)-1].Shape], map[uint32]bool{}, map[uint32]int{}
	for _, span := range earlier {
		s.compared += len(s.Shapes[span.Shape]) + len(next)
		for _, c := range s.Shapes[span.Shape] {
			known[c.Name()] = true
		}
	}
	for i, c := range before {
		gone[c.Name()] = i
	}
	var added, filled []uint32
	highest := 0
	for _, c := range next {
		switch i, stays := gone[c.Name()]; {
		case !known[c.Name()]:
			if added = append(added, c.Name()); c.Filled() {
				filled = append(filled, c.Name())
			}
		case !stays || i < highest || c.Coarser(before[i]):
			names = append(names, c.Name())
		default:
			highest = i
		}
		delete(gone, c.Name())
	}
	if len(added) > 0 && len(gone) > 0 {
		return slices.Concat(names, added, slices.Sorted(maps.Keys(gone)))
	}
	return append(names, filled...)
}

// trim drops what is unused or beyond the limits. The newest shapes of all sources come first.
func (s *SourceColumns) trim() {
	sources := slices.Sorted(maps.Keys(s.Spans))
	spans, shapes, room := map[mode.SourceID][]shapeSpan{}, map[uint32]mode.RowShape{}, keptColumnsMax
	for age := range spansMax {
		for _, id := range sources[:min(len(sources), sourceTablesMax)] {
			all := s.Spans[id]
			if age >= len(all) || len(spans[id]) < age {
				continue
			}
			newest := all[len(all)-1-age:]
			shape := newest[0].Shape
			if size := len(s.Shapes[shape]); shapes[shape] == nil && size <= room {
				shapes[shape], room = s.Shapes[shape], room-size
			}
			if shapes[shape] != nil {
				spans[id] = newest
			}
		}
	}
	s.Spans, s.Shapes = spans, shapes
}
