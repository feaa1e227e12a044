package serde

import (
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

const (
	// MessagesMax bounds the messages in a value that is kept as text: one of two bytes takes a few
	// hundred in memory.
	MessagesMax = 1_000_000
	// messageDepthMax is how deep the library reads messages.
	messageDepthMax = 10_000
	// decodeStepsMax limits the work that adds no text. The library scans the bytes of a group once
	// for each group around it, and clears all fields of a oneof whenever it sets one.
	decodeStepsMax = 64 << 20
)

// ProtobufPrintable reports whether the library can print a message within TextBytesMax and
// MessagesMax.
func ProtobufPrintable(m protoreflect.MessageDescriptor, value []byte) bool {
	return new(jsonSize).message(value, m, 0)
}

// jsonSize computes about how much JSON the library makes of a message, from its binary form. A
// byte there can stand for a field or an enum symbol whose name has half a megabyte, and a
// google.protobuf.Any inside an Any is copied for each level.
type jsonSize struct {
	bytes, messages, steps int
}

// message adds a message, and reports whether all is within the limits. What is no message ends the
// count: the library stops there, too.
func (s *jsonSize) message(b []byte, m protoreflect.MessageDescriptor, depth int) bool {
	if s.messages++; s.messages > MessagesMax || depth > messageDepthMax {
		return false
	}
	// Some well-known types and the entries of maps have a form of their own in JSON, without
	// these names.
	named := !hasOwnJSON(m.FullName()) && !m.IsMapEntry()
	if m.IsMapEntry() {
		// An entry without a value is printed with the first symbol of its enum.
		if e := m.Fields().ByNumber(2).Enum(); e != nil {
			s.bytes += len(e.Values().Get(0).Name())
		}
	}
	isAny := m.FullName() == "google.protobuf.Any"
	var typeURL string
	var content []byte
	for last := protowire.Number(0); len(b) > 0 && s.bytes <= TextBytesMax; {
		number, wire, n := protowire.ConsumeTag(b)
		if n < 0 {
			return true
		}
		size := protowire.ConsumeFieldValue(number, wire, b[n:])
		if size < 0 {
			return true
		}
		value := b[n : n+size]
		b = b[n+size:]
		f := m.Fields().ByNumber(number)
		if f == nil {
			continue
		}
		if s.steps += decodeSteps(f, wire, size); s.steps > decodeStepsMax {
			return false
		}
		if named && number != last { // elements of a list have one name
			s.bytes += len(f.Name()) + len(`"":,`)
		}
		last = number
		switch wire {
		case protowire.BytesType:
			value, _ = protowire.ConsumeBytes(value)
		case protowire.StartGroupType:
			value, _ = protowire.ConsumeGroup(number, value)
		}
		switch {
		case f.Message() != nil:
			if !s.message(value, f.Message(), depth+1) {
				return false
			}
		case isAny && wire != protowire.BytesType: // the library skips it
		case isAny && number == 1:
			typeURL = string(value)
		case isAny:
			content = value
		default:
			s.scalars(value, f)
		}
	}
	// The library reads what is inside an Any if the program knows its type.
	s.bytes += len(content)
	if known, err := protoregistry.GlobalTypes.FindMessageByURL(typeURL); err == nil && s.bytes <= TextBytesMax {
		return s.message(content, known.Descriptor(), depth+1)
	}
	return s.bytes <= TextBytesMax
}

// decodeSteps returns what a field of size bytes counts towards decodeStepsMax.
func decodeSteps(f protoreflect.FieldDescriptor, wire protowire.Type, size int) (steps int) {
	if wire == protowire.StartGroupType {
		steps = size
	}
	if o := f.ContainingOneof(); o != nil {
		steps += o.Fields().Len()
	}
	return steps
}

// scalars adds a value that is no message, or those of a packed list.
func (s *jsonSize) scalars(b []byte, f protoreflect.FieldDescriptor) {
	switch f.Kind() {
	case protoreflect.StringKind, protoreflect.BytesKind:
		for _, c := range b {
			if c < ' ' {
				s.bytes += len(`\u000`)
			}
		}
		s.bytes += len(b) + len(b)/3 + len(`"",`)
		return
	case protoreflect.EnumKind:
	default:
		digits := map[protowire.Type]int{protowire.VarintType: 6, protowire.Fixed32Type: 4, protowire.Fixed64Type: 3}
		s.bytes += digits[WireType(f.Kind())]*len(b) + len(`"",`)
		return
	}
	for len(b) > 0 && s.bytes <= TextBytesMax {
		v, n := protowire.ConsumeVarint(b)
		if n < 0 {
			return
		}
		if b = b[n:]; f.Enum().Values().ByNumber(protoreflect.EnumNumber(int32(v))) != nil {
			s.bytes += len(f.Enum().Values().ByNumber(protoreflect.EnumNumber(int32(v))).Name())
		}
		s.bytes += len(`"",`)
	}
}

// WireType returns how Protocol Buffers encode a scalar of a kind.
func WireType(k protoreflect.Kind) protowire.Type {
	switch k {
	case protoreflect.StringKind, protoreflect.BytesKind:
		return protowire.BytesType
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type
	}
	return protowire.VarintType
}
