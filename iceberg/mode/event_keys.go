package mode

import (
	"bytes"
	"encoding/binary"
	"slices"

	"tidewater/schema/serde"
)

// The key of an event is compared by the values of its fields. So its row stays the same when the
// connector gets another converter, or when the key's column is renamed or becomes wider.
//
// The keys of rows are read again years later, when the registry may have lost their schemas. So
// JSON is converted to the bytes that Avro has, and not the other way:
//
//	{"id": 7, "code": "x"}  ─┐
//	schema id │ 0e 02 78    ─┴─►  0e 02 78
//
// That covers whole numbers, strings and booleans, and so dates, times and UUIDs. KeyLayout finds
// the changes after which other keys would not match.

// Avro writes no number or length like these tags.
const (
	textTag   = "\x80\x00" // precedes any other JSON value
	opaqueTag = "\x81\x00" // precedes a key without fields
)

// keyBufferBytesMax is the longest key whose buffers are kept for the next one.
const keyBufferBytesMax = 4 << 10

// Keys implements Upsert.
func (Debezium) Keys() func([]byte) []byte {
	var envelopes serde.Envelopes
	var r serde.Reader
	var own, values []byte
	return func(key []byte) []byte {
		// An idle table keeps this function. So it must keep neither a long key, nor a view of the
		// batch that has the key.
		if len(key) > keyBufferBytesMax {
			defer func() { values, r, envelopes = nil, serde.Reader{}, serde.Envelopes{} }()
		} else {
			own = append(own[:0], key...)
			key = own
		}
		_, payload, named := splitKey(&envelopes, key)
		values = values[:0]
		r.Reset(payload)
		ok := r.Peek() == '{' && r.Each(func([]byte, int) (ok bool) {
			values, ok = appendKeyValue(values, &r)
			return ok
		})
		switch {
		case ok && len(values) > 0 && r.JSONEnd():
		case named:
			values = append(values[:0], payload...)
		default:
			values = append(append(values[:0], opaqueTag...), payload...)
			return values
		}
		return trimFractions(values)
	}
}

// trimFractions removes the last zeros from each timestamp in the values of a key, in place. A
// snapshot of MariaDB has 10:15:00.5Z where its binlog has 10:15:00.500000Z. The key's schema is
// not at hand, so a timestamp is any string of that form. Fractions finds where that is unsafe.
func trimFractions(values []byte) []byte {
	out := values[:0]
	for len(values) > 0 {
		// Such a string follows one byte with twice its length.
		n := int(values[0] / 2)
		if values[0]%2 != 0 || n <= wholeSecondsBytes || n >= len(values) || !looksLikeTimestamp(values[1:n+1]) {
			out, values = append(out, values[0]), values[1:]
			continue
		}
		text := bytes.TrimSuffix(bytes.TrimRight(values[1:n], "0"), []byte("."))
		out, values = append(append(append(out, byte(2*len(text)+2)), text...), 'Z'), values[n+1:]
	}
	return out
}

const wholeSecondsBytes = len("0000-00-00T00:00:00Z")

// looksLikeTimestamp reports whether a text is a time in UTC, with a fraction of up to nine digits.
func looksLikeTimestamp(text []byte) bool {
	const form = "0000-00-00T00:00:00.000000000"
	fits := func(c, want byte) bool { return c == want || want == '0' && c-'0' <= 9 }
	n := len(text)
	return n >= wholeSecondsBytes && n <= len(form)+1 && text[n-1] == 'Z' && text[n-2] != '.' && slices.EqualFunc(text[:n-1], []byte(form[:n-1]), fits)
}

// splitKey returns the schema in a key's envelope, or nil, and the rest. named says that the key
// begins with the id of a schema.
func splitKey(envelopes *serde.Envelopes, key []byte) (schema, payload []byte, named bool) {
	if _, rest, ok := serde.CutRef(key); ok {
		return nil, rest, true
	}
	if schema, payload, ok := envelopes.Split(key); ok {
		return schema, payload, false
	}
	return nil, key, false
}

// appendKeyValue reads a JSON value, and appends it as Avro has it.
func appendKeyValue(dst []byte, r *serde.Reader) (_ []byte, ok bool) {
	appendText := func(dst, text []byte) []byte { return append(binary.AppendVarint(dst, int64(len(text))), text...) }
	first, from := r.Peek(), r.At
	switch {
	case first == '"':
		text, ok := r.Text()
		return appendText(dst, text), ok
	case first == 't':
		return append(dst, 1), r.Skip(0)
	case first == 'f':
		return append(dst, 0), r.Skip(0)
	case jsonKeyType(first) == keyNumber:
		var number serde.Number
		if !r.Number(&number) {
			return dst, false
		}
		if n, problem := number.Integer(); problem == "" {
			return binary.AppendVarint(dst, n), true
		}
	case !r.Skip(0):
		return dst, false
	}
	return appendText(append(dst, textTag...), r.Data[from:r.At]), true
}
