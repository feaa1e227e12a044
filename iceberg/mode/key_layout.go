package mode

import (
	"bytes"
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"
	"strings"

	"github.com/valyala/fastjson"

	"tidewater/internal/phrase"
	"tidewater/schema/avro"
	"tidewater/schema/serde"
)

const (
	// RoundLayoutsMax limits the layouts that one reader of events returns.
	RoundLayoutsMax = 16
	// KeyFieldsMax limits the fields of a KeyLayout. Databases allow fewer columns in a key.
	KeyFieldsMax = 40
	// They also allow only shorter names, and fewer columns in a table.
	keyNameBytesMax, layoutNamesMax = 255, 4096
	// keySchemaBytesMax limits the schema in a key's envelope, which is parsed into a tree.
	keySchemaBytesMax = 64 << 10
)

// The types that JSON and Avro share, and the unit of a value without a logical type.
const keyNumber, keyString, keyBoolean, noUnit = "number", "string", "boolean", "none"

// KeyLayout describes the keys of some events. Only keys of one layout can be compared.
type KeyLayout struct {
	Fields []KeyField `json:"fields"`
	// Columns has the names of the fields in the events' rows, and Sources those of their tables.
	Columns NameSet `json:"columns,omitempty"`
	Sources NameSet `json:"sources,omitempty"`
}

// KeyField is a field of a key. Type is empty for a null in JSON, and Unit without a schema.
type KeyField struct {
	Name string `json:"name"`
	Type string `json:"type,omitempty"`
	Unit string `json:"unit,omitempty"`

	Fractions Fractions `json:"fractions,omitzero"`
}

func (f KeyField) sameType(other KeyField) bool {
	same := func(a, b string) bool { return a == b || a == "" || b == "" }
	return same(f.Type, other.Type) && same(f.Unit, other.Unit)
}

// NameSet has the sorted CRC-32 of some names.
type NameSet []uint32

func (s NameSet) has(hash uint32) bool {
	_, found := slices.BinarySearch(s, hash)
	return found
}

func (s *NameSet) add(hashes ...uint32) {
	for _, hash := range hashes {
		if at, found := slices.BinarySearch(*s, hash); !found && len(*s) < layoutNamesMax {
			*s = slices.Insert(*s, at, hash)
		}
	}
}

func hashName(name string) uint32 { return crc32.ChecksumIEEE([]byte(name)) }

// Merge adds what another layout knows to l, if both have the same fields, and reports that.
func (l *KeyLayout) Merge(other *KeyLayout) bool {
	if !slices.EqualFunc(l.Fields, other.Fields, func(a, b KeyField) bool { return a.Name == b.Name && a.sameType(b) }) {
		return false
	}
	for i, f := range other.Fields {
		l.Fields[i].Type, l.Fields[i].Unit = cmp.Or(l.Fields[i].Type, f.Type), cmp.Or(l.Fields[i].Unit, f.Unit)
		l.Fields[i].Fractions.merge(f.Fractions)
	}
	l.Columns.add(other.Columns...)
	l.Sources.add(other.Sources...)
	return true
}

// Renames reports whether two layouts are those of one source table before and after its key
// columns were renamed. If a row has had both names, another column has become the key.
func (l *KeyLayout) Renames(other *KeyLayout) bool {
	if len(l.Sources) > 0 && len(other.Sources) > 0 && !slices.ContainsFunc(l.Sources, other.Sources.has) {
		return false
	}
	return slices.EqualFunc(l.Fields, other.Fields, func(a, b KeyField) bool {
		return a.sameType(b) && (a.Name == b.Name || !l.Columns.has(hashName(b.Name)) && !other.Columns.has(hashName(a.Name)))
	})
}

func (l *KeyLayout) String() string {
	var fields []string
	for _, f := range l.Fields {
		text := fmt.Sprintf("%q %s", f.Name, cmp.Or(f.Type, "null"))
		if f.Unit != "" && f.Unit != noUnit {
			text += " in " + f.Unit
		}
		fields = append(fields, text)
	}
	return "(" + phrase.Shorten(cmp.Or(strings.Join(fields, ", "), "no fields"), reasonBytesMax/4) + ")"
}

// jsonKeyType returns the type of a JSON value that begins with a byte.
func jsonKeyType(first byte) string {
	switch first {
	case '"':
		return keyString
	case 't', 'f':
		return keyBoolean
	case 'n':
		return ""
	case '{', '[':
		return "JSON"
	}
	return keyNumber
}

// keyUnit returns what a number counts. A wider timestamp or decimal has other numbers for the same
// values.
func keyUnit(l serde.Logical, scale string) string {
	switch l.Kind {
	case serde.Date:
		return "days"
	case serde.Time, serde.Timestamp, serde.LocalTimestamp:
		return [...]string{serde.Millis: "milliseconds", serde.Micros: "microseconds", serde.Nanos: "nanoseconds"}[l.Unit]
	case serde.Decimal:
		return fmt.Sprintf("scale %.10q", scale)
	}
	return noUnit
}

// avroKeyFields returns the fields of keys with a schema in Avro. The result is not nil.
func avroKeyFields(root *avro.Type) []KeyField {
	if root.Kind != "record" {
		return []KeyField{avroKeyField("", root)}
	}
	fields := []KeyField{}
	for _, f := range root.Fields[:min(len(root.Fields), KeyFieldsMax)] {
		fields = append(fields, avroKeyField(f.Name, f.Type))
	}
	return fields
}

func avroKeyField(name string, t *avro.Type) KeyField {
	f := KeyField{Name: phrase.Shorten(name, keyNameBytesMax), Type: "Avro " + t.Kind, Unit: keyUnit(serde.AvroLogical(t, true), fmt.Sprint(t.Scale))}
	switch t.Kind {
	case "int", "long":
		f.Type = keyNumber
	case keyString, keyBoolean:
		f.Type = t.Kind
	}
	// The bytes of a union begin with the index of the branch. Connect writes two branches.
	for _, branch := range t.Branches[:min(len(t.Branches), 2)] {
		inner := avroKeyField("", branch)
		if f.Type += "/" + inner.Type; inner.Unit != noUnit {
			f.Unit = inner.Unit
		}
	}
	return f
}

// layoutReader finds the layouts of the keys of one round.
type layoutReader struct {
	all       []*KeyLayout
	envelopes serde.Envelopes
	json      serde.Reader
	fields    []KeyField // of the last key in JSON
	// declared has the fields in schema, which is that of the last envelope.
	schema   []byte
	declared map[string]declaredField
}

// declaredField is what the schema in an envelope says about a field of a key.
type declaredField struct {
	unit  string
	zoned bool // it is a ZonedTimestamp
}

// layoutOf returns the layout of a key. avroFields is nil unless the key is in Avro.
func (r *layoutReader) layoutOf(key []byte, avroFields []KeyField) *KeyLayout {
	next := KeyLayout{Fields: avroFields}
	if avroFields == nil {
		next.Fields = r.jsonFields(key)
	}
	for _, l := range r.all {
		if l.Merge(&next) {
			return l
		}
	}
	// The last layout stands for all further ones, and fits no other.
	if len(r.all) == RoundLayoutsMax-1 {
		next.Fields = []KeyField{{Type: "one of too many different keys"}}
	}
	if len(r.all) < RoundLayoutsMax {
		r.all = append(r.all, &KeyLayout{Fields: slices.Clone(next.Fields)})
	}
	return r.all[len(r.all)-1]
}

func (r *layoutReader) jsonFields(key []byte) []KeyField {
	schema, payload, _ := splitKey(&r.envelopes, key)
	if !bytes.Equal(schema, r.schema) {
		r.schema, r.declared = append(r.schema[:0], schema...), declaredFields(schema)
	}
	r.fields, r.json.Lenient = r.fields[:0], true
	if r.json.Reset(payload); r.json.Peek() == '{' {
		r.json.Each(func(name []byte, _ int) bool {
			f := KeyField{Name: phrase.Shorten(string(name), keyNameBytesMax), Type: jsonKeyType(r.json.Peek()), Unit: r.declared[string(name)].unit}
			r.fields = append(r.fields, f)
			return len(r.fields) < KeyFieldsMax && r.json.Skip(0)
		})
	}
	return r.fields
}

// declaredFields returns the fields in the schema of an envelope.
func declaredFields(schema []byte) map[string]declaredField {
	if schema == nil || len(schema) > keySchemaBytesMax {
		return nil
	}
	root, _ := fastjson.ParseBytes(schema) // nil has no fields
	fields := map[string]declaredField{}
	for _, f := range root.GetArray("fields") {
		base := string(f.GetStringBytes("type"))
		l, scale := serde.ConnectLogical(base, string(f.GetStringBytes("name"))), f.GetStringBytes("parameters", "scale")
		if base == "bytes" && scale != nil {
			l.Kind = serde.Decimal
		}
		fields[string(f.GetStringBytes("field"))] = declaredField{keyUnit(l, string(scale)), l.Kind == serde.ZonedTimestamp}
	}
	return fields
}

// addEvent notes the source and the columns of an event whose key has this layout.
func (l *KeyLayout) addEvent(source []byte, columns NameSet) {
	if len(source) > 0 {
		l.Sources.add(crc32.ChecksumIEEE(source))
	}
	if !slices.Equal(l.Columns, columns) {
		l.Columns.add(columns...)
	}
}
