package serde

import (
	"time"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// protobufLogicals has the messages that Connect's ProtobufConverter writes for its logical types,
// with the kinds of their fields from number 1 on.
var protobufLogicals = map[protoreflect.FullName]struct {
	kind   LogicalKind
	fields []protoreflect.Kind
}{
	"google.type.Date":       {Date, []protoreflect.Kind{protoreflect.Int32Kind, protoreflect.Int32Kind, protoreflect.Int32Kind}},
	"google.type.TimeOfDay":  {Time, []protoreflect.Kind{protoreflect.Int32Kind, protoreflect.Int32Kind, protoreflect.Int32Kind, protoreflect.Int32Kind}},
	"confluent.type.Decimal": {Decimal, []protoreflect.Kind{protoreflect.BytesKind, protoreflect.Uint32Kind, protoreflect.Int32Kind}},
}

// ProtobufLogical returns Date, Time or Decimal if the message stands for one, and otherwise 0.
func ProtobufLogical(m protoreflect.MessageDescriptor) LogicalKind {
	// A schema can declare a message of such a name with other fields.
	l := protobufLogicals[m.FullName()]
	if m.Fields().Len() != len(l.fields) {
		return 0
	}
	for i, kind := range l.fields {
		if f := m.Fields().ByNumber(protowire.Number(i + 1)); f == nil || f.Kind() != kind || f.IsList() {
			return 0
		}
	}
	return l.kind
}

// LogicalMessage has the fields of a message that ProtobufLogical accepts.
type LogicalMessage struct {
	// Numbers are its whole numbers, from field 1 on.
	Numbers [4]int32
	// Unscaled has the digits of a Decimal.
	Unscaled []byte
}

// Scale returns the scale of a Decimal.
func (m *LogicalMessage) Scale() int64 { return int64(m.Numbers[2]) }

// Micros returns a Date or a Time in microseconds. ok is false if a field is out of range, as in a
// birthday without a year, or in 24:00.
func (m *LogicalMessage) Micros(kind LogicalKind) (micros int64, ok bool) {
	a, b, c, nanos := int(m.Numbers[0]), int(m.Numbers[1]), int(m.Numbers[2]), int(m.Numbers[3])
	if kind == Date {
		t := time.Date(a, time.Month(b), c, 0, 0, 0, 0, time.UTC)
		return t.UnixMicro(), a >= 1 && a <= 9999 && int(t.Month()) == b && t.Day() == c
	}
	t := time.Date(1970, 1, 1, a, b, c, nanos, time.UTC)
	return t.UnixMicro(), t.Hour() == a && t.Minute() == b && t.Second() == c && t.Nanosecond() == nanos
}

// logical writes a date, a time or a decimal as tables have it. It reports false for other values.
func (w *protobufWriter) logical(m protoreflect.Message) bool {
	kind := ProtobufLogical(m.Descriptor())
	if kind == 0 {
		return false
	}
	var fields LogicalMessage
	for f, v := range m.Range {
		switch x := v.Interface().(type) {
		case int32:
			fields.Numbers[f.Number()-1] = x
		case []byte:
			fields.Unscaled = x
		}
	}
	if kind == Decimal {
		digits, ok := new(Reader).AppendDecimal(nil, fields.Unscaled, fields.Scale())
		w.out.Write(digits)
		return ok
	}
	micros, ok := fields.Micros(kind)
	if ok {
		w.scalar(string(kind.AppendTime(nil, micros)))
	}
	return ok
}
