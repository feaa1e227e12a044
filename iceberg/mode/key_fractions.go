package mode

import (
	"bytes"
	"cmp"

	"tidewater/schema/avro"
	"tidewater/schema/serde"
)

// Fractions describes the texts of a key's field that have the form of a timestamp, but may be
// those of a text column. There, trimFractions could make one key of two.
type Fractions struct {
	// Shortest is the length of the shortest such text, and Padded that of the longest one whose
	// fraction ends in a zero. Each is 0 if there is none.
	Shortest int `json:"shortest,omitempty"`
	Padded   int `json:"padded,omitempty"`
}

func (f *Fractions) merge(other Fractions) {
	f.Shortest = cmp.Or(min(f.Shortest, other.Shortest), f.Shortest, other.Shortest)
	f.Padded = max(f.Padded, other.Padded)
}

func (f *Fractions) add(text []byte) {
	if !looksLikeTimestamp(text) {
		return
	}
	f.merge(Fractions{Shortest: len(text)})
	if len(text) > wholeSecondsBytes && text[len(text)-2] == '0' {
		f.Padded = max(f.Padded, len(text))
	}
}

// MayEqual reports whether a text of f, without some last zeros, may be one of other.
func (f *Fractions) MayEqual(other Fractions) bool {
	return other.Shortest > 0 && other.Shortest < f.Padded
}

// noteFractions adds the key of the last call of layoutOf to its layout l. avroKey is nil unless
// the key is in Avro. Only a schema proves that a field is a timestamp.
func (r *layoutReader) noteFractions(l *KeyLayout, key []byte, avroKey *avro.Type) {
	if bytes.IndexByte(key, 'Z') < 0 {
		return
	}
	_, payload, _ := splitKey(&r.envelopes, key)
	in := serde.Reader{Data: payload, Lenient: true}
	if avroKey != nil {
		noteAvroFractions(l, &in, avroKey)
		return
	}
	if in.Peek() != '{' {
		return
	}
	fields := l.Fields
	in.Each(func(name []byte, _ int) bool {
		if len(fields) == 0 {
			return false
		}
		f, declared := &fields[0], r.declared[string(name)]
		if fields = fields[1:]; in.Peek() != '"' || declared.zoned {
			return in.Skip(0)
		}
		text, ok := in.Text()
		f.Fractions.add(text)
		return ok
	})
}

func noteAvroFractions(l *KeyLayout, in *serde.Reader, root *avro.Type) {
	const skippedBytesPerByte = 16 // limits the work for a field that is no text
	for i, ok := 0, true; ok && i < len(l.Fields); i++ {
		t := root
		if i < len(root.Fields) {
			t = root.Fields[i].Type
		}
		if len(t.Branches) > 0 {
			branch, valid := in.AvroBranch(len(t.Branches))
			if !valid {
				return
			}
			t = t.Branches[branch]
		}
		if t.Kind != keyString {
			_, ok = in.AvroToJSON(nil, t, serde.Standard, skippedBytesPerByte*len(in.Data))
			continue
		}
		var text []byte
		if text, ok = in.AvroBytes(); serde.AvroLogical(t, true).Kind != serde.ZonedTimestamp {
			l.Fields[i].Fractions.add(text)
		}
	}
}
