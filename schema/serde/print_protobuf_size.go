package serde

import (
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"tidewater/internal/guard"
)

const (
	// MessagesMax bounds the messages in a value that is kept as text: one of two bytes takes a few
	// hundred in memory.
	MessagesMax = 150_000
	// itemsMax bounds its fields and packed numbers. Each takes a few dozen bytes.
	itemsMax = 1 << 20
	// countedMax is where the count of messages stops. No caller accepts as many.
	countedMax = 1_000_000
	// messageDepthMax is how deep the library reads messages.
	messageDepthMax = 10_000
	// DecodeStepsMax limits the work that adds no text. The library scans the bytes of a group once
	// for each group around it, and clears all fields of a oneof whenever it sets one.
	DecodeStepsMax = 64 << 20
)

var errSplitAny = errors.New("a field with a google.protobuf.Any in it occurs twice, and is no list: encode each field once")

// CheckProtobufText returns why the library cannot print a message within the limits, or nil. It
// adds the message's DecodeSteps to steps, which all parts of one value share.
func CheckProtobufText(m protoreflect.MessageDescriptor, value []byte, steps *int) error {
	size := jsonSize{steps: *steps}
	fits := size.message(value, m, 0)
	*steps = size.steps
	switch {
	case size.steps > DecodeStepsMax:
		return errors.New("its nested groups or large oneofs take too much work: send smaller values")
	case size.bytes > TextBytesMax:
		return fmt.Errorf("its text has more than %d bytes: send smaller values", TextBytesMax)
	case size.messages > MessagesMax || size.items > itemsMax:
		return fmt.Errorf("it has more than %d messages, or %d fields and items: send smaller values", MessagesMax, itemsMax)
	case size.splitAny:
		return errSplitAny
	case !fits:
		return fmt.Errorf("it is nested deeper than %d levels: send flatter values", messageDepthMax)
	}
	return nil
}

// UnmarshalProtobuf decodes a user's bytes, and returns a panic as an error. The library panics if
// an entry of a map repeats its key with another wire type.
func UnmarshalProtobuf(options proto.UnmarshalOptions, value []byte, into proto.Message) error {
	return guard.Call(func() error { return options.Unmarshal(value, into) })
}

// jsonSize computes about how much JSON the library makes of a message, from its binary form. A
// byte there can stand for a field or an enum symbol whose name has half a megabyte, and a
// google.protobuf.Any inside an Any is copied for each level.
type jsonSize struct {
	bytes, messages, items, steps int
	anys                          int  // messages of the type Any
	splitAny                      bool // see inner
}

// message adds a message, and reports whether all is within the limits. What is no message ends the
// count: the library stops there, too.
func (s *jsonSize) message(b []byte, m protoreflect.MessageDescriptor, depth int) bool {
	if s.messages++; s.messages > countedMax || depth > messageDepthMax {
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
	withAny := map[protowire.Number]bool{}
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
		f := decodedField(m, number)
		if f == nil {
			continue
		}
		if s.steps += DecodeSteps(f, wire, size); s.steps > DecodeStepsMax {
			return false
		}
		if named && number != last { // elements of a list have one name
			s.bytes += len(f.Name()) + len(`"":,`)
		}
		last = number
		s.items++
		switch wire {
		case protowire.BytesType:
			value, _ = protowire.ConsumeBytes(value)
			s.items += PackedItems(f, value)
		case protowire.StartGroupType:
			value, _ = protowire.ConsumeGroup(number, value)
		}
		switch {
		case f.Message() != nil:
			if !s.inner(value, f, depth+1, withAny) {
				return false
			}
		case isAny && wire != protowire.BytesType: // the library skips it
		case isAny && number == 1:
			typeURL = string(value)
		case isAny && number == 2:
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

// inner adds the message in a field. withAny has the earlier fields of its parent that hold an Any.
// The library merges the occurrences of a field that is no list. An Any could then take its type
// from one and its content from another, and the content would not be measured.
func (s *jsonSize) inner(b []byte, f protoreflect.FieldDescriptor, depth int, withAny map[protowire.Number]bool) bool {
	before := s.anys
	if f.Message().FullName() == "google.protobuf.Any" {
		s.anys++
	}
	if !s.message(b, f.Message(), depth) {
		return false
	}
	if s.anys == before || f.Cardinality() == protoreflect.Repeated {
		return true
	}
	s.splitAny = withAny[f.Number()]
	withAny[f.Number()] = true
	return !s.splitAny
}

// decodedField returns the field that the library decodes for a number, or nil. It may be an
// extension that is linked into the program.
func decodedField(m protoreflect.MessageDescriptor, number protowire.Number) protoreflect.FieldDescriptor {
	f := m.Fields().ByNumber(number)
	if f == nil && m.ExtensionRanges().Has(number) {
		if extension, err := protoregistry.GlobalTypes.FindExtensionByNumber(m.FullName(), number); err == nil {
			return extension.TypeDescriptor()
		}
	}
	return f
}

// DecodeSteps returns what a field of size bytes counts towards DecodeStepsMax.
func DecodeSteps(f protoreflect.FieldDescriptor, wire protowire.Type, size int) (steps int) {
	if wire == protowire.StartGroupType {
		steps = size
	}
	if o := f.ContainingOneof(); o != nil {
		steps += o.Fields().Len()
	}
	return steps
}

// PackedItems returns how many numbers the bytes of a field have.
func PackedItems(f protoreflect.FieldDescriptor, data []byte) (n int) {
	switch f.Kind() {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind, protoreflect.GroupKind:
		return 0
	case protoreflect.FloatKind, protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind:
		return len(data) / 4
	case protoreflect.DoubleKind, protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind:
		return len(data) / 8
	}
	for _, c := range data {
		if c < 0x80 {
			n++
		}
	}
	return n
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
