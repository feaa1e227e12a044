package columns

import (
	"encoding/hex"
	"fmt"
	"strconv"

	"github.com/google/uuid"

	"tidewater/schema/serde"
)

// avroWalk reads one value in Avro's binary form into the columns.
type avroWalk struct{ walk }

// parse reads a whole value as one row.
func (w *avroWalk) parse(s *planStep, value []byte) bool {
	w.begin(value)
	w.Lenient = true
	return w.value(s, 0) && w.AvroEnd()
}

// value reads a value and adds it to the columns of its step.
func (w *avroWalk) value(s *planStep, rep int16) bool {
	if at := len(w.exact); s.narrow != nil {
		return w.value(s.narrow, rep) && w.widenStep(s, rep, at)
	}
	switch s.wire {
	case wireNull:
		return true
	case wireBool:
		v, ok := w.AvroBool()
		if ok && s.to != nil {
			s.to.leaf.addBool(rep, v)
		}
		return ok
	case wireInt, wireLong:
		return w.number(s, rep)
	case wireFloat:
		return w.float(s, rep)
	case wireDouble:
		v, ok := w.AvroDouble()
		if ok && s.to != nil {
			s.to.leaf.addDouble(rep, v)
		}
		return ok
	case wireBytes:
		b, ok := w.AvroBytes()
		return ok && (s.to == nil || w.opaque(s, rep, b))
	case wireFixed:
		b, ok := w.AvroFixed(int64(s.avro.Size))
		return ok && (s.to == nil || w.opaque(s, rep, b))
	case wireEnum:
		symbol, ok := w.AvroSymbol(s.avro.Symbols)
		return ok && (s.to == nil || w.addSymbol(s.to.leaf, rep, symbol))
	case wireRecord:
		return w.record(s, rep)
	case wireUnion:
		return w.union(s, rep)
	case wireText:
		return w.text(s, rep)
	case wireScaled:
		unscaled, scale, ok := w.AvroVariableDecimal()
		return ok && (s.to == nil || w.addScaled(s.to.leaf, rep, unscaled, scale))
	}
	return w.blocks(s, rep)
}

func (w *avroWalk) number(s *planStep, rep int16) bool {
	v, ok := w.AvroLong()
	if !ok || s.to == nil {
		return ok
	}
	if s.wire == wireInt && v != int64(int32(v)) {
		return w.Fail("%d is outside int", v)
	}
	kind := s.column.Kind
	if s.column.Format == TimeOfDay {
		kind = Time
	} else if kind == Int || kind == Long {
		return w.addNumber(s.to.leaf, rep, v)
	}
	nearest, exact := nearestCount(v, s.unit, kind)
	if !exact {
		w.exact = strconv.AppendInt(w.exact, v, 10)
	}
	if kind == Time {
		return (exact || w.approximate("%d is no time of the day", v)) && w.addTime(s.to.leaf, rep, nearest)
	}
	return (exact || w.approximate("%d is outside %s", v, s.to.kind)) && w.addNumber(s.to.leaf, rep, nearest)
}

func (w *avroWalk) float(s *planStep, rep int16) bool {
	v, ok := w.AvroFloat()
	switch {
	case !ok || s.to == nil:
	case s.to.leaf.Store == Doubles:
		s.to.leaf.addDouble(rep, float64(v))
	default:
		s.to.leaf.addFloat(rep, v)
	}
	return ok
}

// text stores a value that has no column of its own as JSON text: a record within a record of the
// same type, or something that is nested too deep for a table.
func (w *avroWalk) text(s *planStep, rep int16) (ok bool) {
	if s.to == nil {
		text, ok := w.AvroToJSON(nil, s.avro, serde.Readable, serde.TextBytesMax)
		return ok && w.countText(len(text))
	}
	leaf, from, replaced := s.to.leaf, len(s.to.leaf.Data), w.Replaced
	if leaf.Data, ok = w.AvroToJSON(leaf.Data, s.avro, serde.Readable, serde.TextBytesMax); ok {
		leaf.endBytes(rep)
	}
	return ok && w.countText(len(leaf.Data)-from) && (w.Replaced == replaced || w.keepRepaired(leaf.Data[from:]))
}

// opaque adds a value that Avro writes as bytes.
func (w *avroWalk) opaque(s *planStep, rep int16, b []byte) bool {
	leaf := s.to.leaf
	if leaf.Kind == UUID || s.column.Format == UUIDText {
		var id [16]byte
		if s.wire != wireBytes {
			copy(id[:], b)
		} else if !parseUUID(&id, b) {
			return w.keepText(b) && w.nullify(s.to, rep, "%.40q is no UUID", b)
		}
		leaf.addUUID(rep, id)
		return true
	}
	switch {
	case s.column.Encoding == asDigits:
		return w.addScaled(leaf, rep, b, int64(s.column.Scale))
	case leaf.Kind == String:
		return w.addText(leaf, rep, b)
	case leaf.Kind == Timestamp:
		return w.zonedTimestamp(s.to, rep, b)
	case leaf.Kind == Decimal:
		// The schema's precision counts, so that the row stays the same when the column becomes wider.
		v, ok := nearestDecimal(b, s.column.Precision)
		if !ok {
			w.exact, ok = w.AppendDecimal(w.exact, b, int64(s.column.Scale))
			ok = ok && w.approximate("a number of %d bytes is outside %s", len(b), s.column)
		}
		return ok && w.addDecimal(leaf, rep, v)
	}
	leaf.addBytes(rep, b)
	return true
}

// zonedTimestamp adds a timestamp that Debezium writes as text.
func (w *avroWalk) zonedTimestamp(n *node, rep int16, text []byte) bool {
	const problem = "%.40q is not a date-time (RFC 3339)"
	if micros, form := parseMoment(text); form != 0 {
		return w.addNumber(n.leaf, rep, micros)
	}
	if micros, ok := nearestMoment(text); ok {
		return w.keepText(text) && w.approximate(problem, text) && w.addNumber(n.leaf, rep, micros)
	}
	return w.keepText(text) && w.nullify(n, rep, problem, text)
}

// addUUID adds a UUID to a column of type UUID or String.
func (c *Column) addUUID(rep int16, id [16]byte) {
	if c.Kind == UUID {
		c.addBytes(rep, id[:])
		return
	}
	c.Data = append(c.Data, uuid.UUID(id).String()...)
	c.endBytes(rep)
}

// parseUUID reads the usual text of a UUID, in either case.
func parseUUID(id *[16]byte, text []byte) bool {
	if len(text) != 36 || text[8] != '-' || text[13] != '-' || text[18] != '-' || text[23] != '-' {
		return false
	}
	at := 0
	for _, part := range [][]byte{text[:8], text[9:13], text[14:18], text[19:23], text[24:]} {
		n, err := hex.Decode(id[at:], part)
		if err != nil {
			return false
		}
		at += n
	}
	return true
}

func (w *avroWalk) record(s *planStep, rep int16) bool {
	start := len(w.exact)
	for i, part := range s.parts {
		if at := len(w.exact); !w.value(part, rep) || len(w.exact) > at && !w.labelMember(start, at, s.names[i]) {
			return w.Under(s.names[i])
		}
	}
	w.closeExact(start, s.wire)
	for _, f := range s.absent {
		w.null(f, rep, f.def-1)
	}
	return true
}

func (w *avroWalk) union(s *planStep, rep int16) bool {
	n, ok := w.AvroBranch(len(s.parts))
	if !ok {
		return false
	}
	chosen := s.parts[n]
	switch {
	case s.to == nil:
	case chosen.wire == wireNull:
		w.null(s.to, rep, s.to.def-1)
	case s.names != nil:
		for _, f := range s.to.fields {
			if f != chosen.to {
				w.null(f, rep, f.def-1)
			}
		}
		start := len(w.exact)
		ok = w.value(chosen, rep) && (len(w.exact) == start || w.labelMember(start, start, s.names[n]))
		w.closeExact(start, s.wire)
		return ok
	}
	return w.value(chosen, rep)
}

// blocks reads an array or a map.
func (w *avroWalk) blocks(s *planStep, rep int16) bool {
	if s.to != nil && s.wire == wireMap {
		s.to.forget()
	}
	text := exactEntries{start: len(w.exact)}
	for read := int64(0); ; {
		n, _, ok := w.AvroBlock()
		if !ok {
			return false
		}
		if n == 0 {
			if read == 0 && s.to != nil {
				w.null(s.to, rep, s.to.def)
			}
			w.closeExact(text.start, s.wire)
			return true
		}
		if s.wire == wireArray && s.avro.Element.Empty {
			continue // such items have no column, and a few bytes can claim any number of them
		}
		if n > int64(len(w.Data)-w.At) { // each other item takes a byte at least
			return w.AvroTruncated()
		}
		for ; n > 0; n-- {
			if end, superseded := w.superseded[int32(w.At)]; superseded && s.wire == wireMap {
				w.At = int(end)
				continue
			}
			if !w.entry(s, rep, &text) {
				return w.Under(fmt.Sprintf("[%d]", read))
			}
			if read++; s.to != nil {
				rep = s.to.rep
			}
		}
	}
}

// entry reads an element of an array, or a key of a map and its value.
func (w *avroWalk) entry(s *planStep, rep int16, text *exactEntries) bool {
	if w.absent > absentMax {
		return w.Fail("more than %d fields are left out", absentMax)
	}
	var key []byte
	from := int32(w.At)
	if s.wire == wireMap {
		var ok bool
		if key, ok = w.AvroBytes(); !ok || s.to != nil && !w.addKey(s.to, rep, key) {
			return false
		}
	}
	at := len(w.exact)
	return w.value(s.parts[0], rep) && w.labelEntry(text, at, s.wire, key) &&
		(s.wire != wireMap || s.to == nil || w.noteEntry(s.to, key, entrySpan{from, int32(w.At)}))
}
