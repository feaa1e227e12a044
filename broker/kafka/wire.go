package kafka

import (
	"encoding/binary"
	"math"
)

// walker reads Kafka's primitive types from b, and then from late. It never panics, and allocates
// memory only for what comes from late. After the first invalid field bad is set, and all further
// reads return zero. Strings and bytes are views of b.
type walker struct {
	b    []byte
	late *produceReader // nil if b has everything
	bad  bool
	// wholeBytes is the size of the frame that b is a part of, 0 for a late one.
	wholeBytes int
}

// fieldsBytes is how much of a late request is read ahead. Usually it covers all fields between two
// batches, and little of the next batch, whose bytes have to be copied to its own memory.
const fieldsBytes = 32

// walk returns a walker at the start of a frame. From then on the frame belongs to it.
func (f frame) walk() walker { return walker{b: f.whole, late: f.late, wholeBytes: len(f.whole)} }

// left returns how many bytes were not read yet.
func (w *walker) left() int {
	if w.late == nil {
		return len(w.b)
	}
	return len(w.b) + w.late.left
}

// await makes b hold the next n bytes, if there are as many.
func (w *walker) await(n int) {
	if left := w.left(); n <= left {
		w.b = w.late.after(w.b, max(n, min(fieldsBytes, left)))
	}
}

func (w *walker) fail() { w.bad, w.b, w.late = true, nil, nil }

func (w *walker) take(n int) []byte {
	if n > len(w.b) && w.late != nil {
		w.await(n)
	}
	if w.bad || n < 0 || n > len(w.b) {
		w.fail()
		return nil
	}
	p := w.b[:n:n]
	w.b = w.b[n:]
	return p
}

// skip is take for bytes that nobody needs.
func (w *walker) skip(n int) {
	switch {
	case n <= len(w.b)+trustBytesMin || n > w.left():
		w.take(n)
	case w.late.discard(n - len(w.b)):
		w.b = nil
	default:
		w.fail()
	}
}

func (w *walker) int16() int16 {
	if p := w.take(2); p != nil {
		return int16(binary.BigEndian.Uint16(p))
	}
	return 0
}

func (w *walker) int32() int32 {
	if p := w.take(4); p != nil {
		return int32(binary.BigEndian.Uint32(p))
	}
	return 0
}

func (w *walker) uvarint() uint32 {
	if n := min(binary.MaxVarintLen64, w.left()); n > len(w.b) {
		w.await(n)
	}
	v, n := binary.Uvarint(w.b)
	if w.bad || n <= 0 || v > math.MaxUint32 {
		w.fail()
		return 0
	}
	w.b = w.b[n:]
	return uint32(v)
}

// compactLen reads a compact length; -1 is null.
func (w *walker) compactLen() int {
	return int(w.uvarint()) - 1
}

// string reads a nullable string; ok is false for null. A string that is too long for Kafka's older
// encodings is invalid, because the records of the coordinators use them.
func (w *walker) string(flexible bool) (s []byte, ok bool) {
	n := -1
	if flexible {
		n = w.compactLen()
	} else {
		n = int(w.int16())
	}
	if n == -1 {
		return nil, false
	}
	if n > math.MaxInt16 {
		w.fail()
	}
	return w.take(n), !w.bad
}

// bytesUpTo reads nullable bytes; null is nil. It skips a field that is longer than most.
func (w *walker) bytesUpTo(flexible bool, most int) (b []byte, skipped bool) {
	n := -1
	if flexible {
		n = w.compactLen()
	} else {
		n = int(w.int32())
	}
	if n == -1 {
		return nil, false
	}
	if n > most {
		w.skip(n)
		return nil, true
	}
	return w.take(n), false
}

// array reads the length of an array; null is 0. A length is invalid if the rest of the request is
// too short for it, with elementBytesMin for each element.
func (w *walker) array(flexible bool, elementBytesMin int) int {
	n := 0
	if flexible {
		n = w.compactLen()
	} else {
		n = int(w.int32())
	}
	if n == -1 {
		return 0
	}
	if w.bad || n < 0 || n > w.left()/max(elementBytesMin, 1) {
		w.fail()
		return 0
	}
	return n
}

// tags skips the tags of a flexible version.
func (w *walker) tags(flexible bool) {
	if !flexible {
		return
	}
	for n := w.uvarint(); n > 0 && !w.bad; n-- {
		w.uvarint()
		w.skip(int(w.uvarint()))
	}
}

// hasTag is tags, and reports whether one of the fields has a number.
func (w *walker) hasTag(flexible bool, tag uint32) (found bool) {
	if !flexible {
		return false
	}
	for n := w.uvarint(); n > 0 && !w.bad; n-- {
		found = uint64(w.uvarint()) == uint64(tag) || found
		w.skip(int(w.uvarint()))
	}
	return found
}

// These functions append primitive types to the answers that are encoded by hand: Produce and
// Fetch.

func appendArrayLen(b []byte, n int, flexible bool) []byte {
	if flexible {
		return binary.AppendUvarint(b, uint64(n)+1)
	}
	return binary.BigEndian.AppendUint32(b, uint32(n))
}

func appendString(b []byte, s string, flexible bool) []byte {
	if flexible {
		b = binary.AppendUvarint(b, uint64(len(s))+1)
	} else {
		b = binary.BigEndian.AppendUint16(b, uint16(len(s)))
	}
	return append(b, s...)
}

// appendMessage writes a nullable string; "" is null.
func appendMessage(b []byte, s string, flexible bool) []byte {
	switch {
	case s != "":
		return appendString(b, s[:min(len(s), math.MaxInt16)], flexible)
	case flexible:
		return append(b, 0)
	}
	return append(b, 0xff, 0xff)
}

func appendTags(b []byte, flexible bool) []byte {
	if flexible {
		return append(b, 0)
	}
	return b
}
