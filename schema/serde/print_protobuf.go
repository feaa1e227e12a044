package serde

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
)

const (
	// shownBytesPerMessage limits the messages in a value by the limit for its text. Each takes a few
	// hundred bytes of memory, although it can be as short as {}.
	shownBytesPerMessage = 64
	// anyDepthMax is how deep an Any inside an Any is decoded. Each level copies its content.
	anyDepthMax = 8
	// failuresMax is how often a special form may fail. A Struct that fails is tried again at each of
	// its levels.
	failuresMax = 8
)

// protobufJSON returns a message in the binary form of Protocol Buffers as JSON of at most bytesMax
// bytes. It has the form of Protobuf's own JSON, with two differences:
//
//   - A field that is false, 0, empty or the first of its enum is written, unless the schema lets a
//     reader tell that it is not set.
//   - A part that Protobuf's JSON cannot express is written field by field, and takes no other part
//     along: an Any of an unknown type, or a Timestamp out of range.
func protobufJSON(m protoreflect.MessageDescriptor, value []byte, style Style, bytesMax int) ([]byte, error) {
	w := &protobufWriter{file: m.ParentFile(), style: style, bytesMax: bytesMax, name: protoreflect.FieldDescriptor.TextName}
	if style == Standard {
		w.name = protoreflect.FieldDescriptor.JSONName
	}
	text, err := w.text(m, value)
	// A program can try again, so it gets ErrTooMuchText whenever a larger bytesMax may help.
	if err != nil && style == Standard && w.size.messages > bytesMax/shownBytesPerMessage {
		err = tooMuchText(bytesMax)
	}
	return text, err
}

func (w *protobufWriter) text(m protoreflect.MessageDescriptor, value []byte) ([]byte, error) {
	w.encoder = json.NewEncoder(&w.out)
	w.encoder.SetEscapeHTML(false)
	read, err := w.read(m, value)
	if err != nil {
		return nil, err
	}
	if w.message(read); w.full() {
		return nil, tooMuchText(w.bytesMax)
	}
	return w.out.Bytes(), nil
}

// protobufWriter writes one value. It stops soon after bytesMax.
type protobufWriter struct {
	file     protoreflect.FileDescriptor
	name     func(protoreflect.FieldDescriptor) string
	style    Style
	bytesMax int
	size     jsonSize // of all that read has decoded
	anyDepth int
	failed   int                                                      // special forms
	looked   int                                                      // fields, set or not: those that are not cost time, and add no text
	types    map[protoreflect.FullName]protoreflect.MessageDescriptor // nil until an Any needs them
	out      bytes.Buffer
	encoder  *json.Encoder
}

func (w *protobufWriter) full() bool { return w.out.Len() > w.bytesMax || w.looked > w.bytesMax }

// read decodes a message, unless that would take too much memory.
func (w *protobufWriter) read(m protoreflect.MessageDescriptor, value []byte) (protoreflect.Message, error) {
	fits := w.size.message(value, m, 0)
	if w.size.steps > DecodeStepsMax {
		return nil, errors.New("its nested groups or large oneofs take too much work: read it as binary")
	}
	if !fits && w.size.splitAny {
		return nil, errSplitAny
	}
	if !fits || w.size.bytes > w.bytesMax {
		return nil, tooMuchText(w.bytesMax)
	}
	if most := w.bytesMax / shownBytesPerMessage; w.size.messages > most {
		return nil, fmt.Errorf("it has more than %d messages", most)
	}
	read := dynamicpb.NewMessage(m)
	options := proto.UnmarshalOptions{RecursionLimit: NestingMax, AllowPartial: true}
	if err := UnmarshalProtobuf(options, value, read); err != nil {
		return nil, fmt.Errorf("it is no valid %.200s", m.FullName())
	}
	return read, nil
}

func (w *protobufWriter) message(m protoreflect.Message) {
	switch name := m.Descriptor().FullName(); {
	case name == "google.protobuf.Any" && w.any(m):
	case hasOwnJSON(name) && w.wellKnown(m):
	default:
		w.out.WriteByte('{')
		w.fields(m, true)
		w.out.WriteByte('}')
	}
}

// hasOwnJSON reports whether Protobuf's JSON has a special form for a type, other than Any.
func hasOwnJSON(name protoreflect.FullName) bool {
	return name.Parent() == "google.protobuf" && slices.Contains([]protoreflect.Name{"Timestamp", "Duration", "FieldMask", "Struct", "Value", "ListValue",
		"DoubleValue", "FloatValue", "Int64Value", "UInt64Value", "Int32Value", "UInt32Value", "BoolValue", "StringValue", "BytesValue"}, name.Name())
}

// wellKnown writes a message in its special form, and reports false if it has none.
func (w *protobufWriter) wellKnown(m protoreflect.Message) (ok bool) {
	if w.failed >= failuresMax {
		return false
	}
	text, err := protojson.Marshal(m.Interface())
	if err != nil && m.Descriptor().Name() != "Timestamp" && m.Descriptor().Name() != "Duration" {
		w.failed++
	}
	return err == nil && json.Compact(&w.out, text) == nil
}

// fields writes the fields of a message. first says that nothing is before them in their object.
func (w *protobufWriter) fields(m protoreflect.Message, first bool) {
	all := m.Descriptor().Fields()
	for i := 0; i < all.Len() && !w.full(); i++ {
		f := all.Get(i)
		w.looked++
		if f.HasPresence() && !m.Has(f) {
			continue
		}
		if !first {
			w.out.WriteByte(',')
		}
		first = false
		w.scalar(w.name(f))
		w.out.WriteByte(':')
		switch v := m.Get(f); {
		case f.IsMap():
			w.entries(f.MapValue(), v.Map())
		case f.IsList():
			w.list(f, v.List())
		default:
			w.value(f, v)
		}
	}
}

func (w *protobufWriter) list(f protoreflect.FieldDescriptor, list protoreflect.List) {
	w.out.WriteByte('[')
	for i := 0; i < list.Len() && !w.full(); i++ {
		if i > 0 {
			w.out.WriteByte(',')
		}
		w.value(f, list.Get(i))
	}
	w.out.WriteByte(']')
}

// entries writes a map, sorted by the texts of its keys. f describes its values.
func (w *protobufWriter) entries(f protoreflect.FieldDescriptor, m protoreflect.Map) {
	var keys []protoreflect.MapKey
	for key := range m.Range {
		keys = append(keys, key)
	}
	slices.SortFunc(keys, func(a, b protoreflect.MapKey) int { return strings.Compare(a.String(), b.String()) })
	w.out.WriteByte('{')
	for i := 0; i < len(keys) && !w.full(); i++ {
		if i > 0 {
			w.out.WriteByte(',')
		}
		w.scalar(keys[i].String())
		w.out.WriteByte(':')
		w.value(f, m.Get(keys[i]))
	}
	w.out.WriteByte('}')
}

// value writes a single value of a field's type.
func (w *protobufWriter) value(f protoreflect.FieldDescriptor, v protoreflect.Value) {
	switch x := v.Interface().(type) {
	case protoreflect.Message:
		if w.style == Standard || !w.logical(x) {
			w.message(x)
		}
	case protoreflect.EnumNumber:
		if symbol := f.Enum().Values().ByNumber(x); f.Enum().FullName() == "google.protobuf.NullValue" {
			w.scalar(nil)
		} else if symbol != nil {
			w.scalar(symbol.Name())
		} else {
			w.scalar(x)
		}
	case int64, uint64:
		w.scalar(v.String()) // JavaScript would round it
	case float32, float64:
		if n := v.Float(); math.IsNaN(n) || math.IsInf(n, 0) {
			w.out.Write(appendFloat(nil, n, 64))
		} else {
			w.scalar(x)
		}
	case []byte:
		w.scalar(append([]byte{}, x...)) // nil would be null
	default:
		w.scalar(x)
	}
}

func (w *protobufWriter) scalar(v any) {
	_ = w.encoder.Encode(v) // it fails only for the floats that value writes as texts
	w.out.Truncate(w.out.Len() - len("\n"))
}

// any writes an Any with the fields of its content. It reports false if that cannot be decoded.
func (w *protobufWriter) any(m protoreflect.Message) (ok bool) {
	urlField, valueField := m.Descriptor().Fields().ByNumber(1), m.Descriptor().Fields().ByNumber(2)
	// A schema can declare a message of this name with other fields.
	if urlField == nil || valueField == nil || w.anyDepth >= anyDepthMax {
		return false
	}
	url, _ := m.Get(urlField).Interface().(string)
	value, _ := m.Get(valueField).Interface().([]byte)
	kind := w.typeOf(protoreflect.FullName(url[strings.LastIndexByte(url, '/')+1:]))
	if kind == nil {
		return false
	}
	content, err := w.read(kind, value)
	if err != nil {
		return false
	}
	w.anyDepth++
	w.out.WriteString(`{"@type":`)
	w.scalar(url)
	if hasOwnJSON(kind.FullName()) || kind.FullName() == "google.protobuf.Any" {
		w.out.WriteString(`,"value":`)
		w.message(content)
	} else {
		w.fields(content, false)
	}
	w.out.WriteByte('}')
	w.anyDepth--
	return true
}

// typeOf returns a message of the schema, of its imports or of Protobuf itself; nil if there is
// none.
func (w *protobufWriter) typeOf(name protoreflect.FullName) protoreflect.MessageDescriptor {
	if w.types == nil {
		w.types = map[protoreflect.FullName]protoreflect.MessageDescriptor{}
		w.addFile(w.file, map[string]bool{})
	}
	if m := w.types[name]; m != nil || name.Parent() != "google.protobuf" {
		return m
	}
	if known, err := protoregistry.GlobalTypes.FindMessageByName(name); err == nil {
		return known.Descriptor()
	}
	return nil
}

func (w *protobufWriter) addFile(file protoreflect.FileDescriptor, seen map[string]bool) {
	if seen[file.Path()] {
		return
	}
	seen[file.Path()] = true
	w.addMessages(file.Messages())
	for i := range file.Imports().Len() {
		w.addFile(file.Imports().Get(i).FileDescriptor, seen)
	}
}

func (w *protobufWriter) addMessages(all protoreflect.MessageDescriptors) {
	for i := range all.Len() {
		w.types[all.Get(i).FullName()] = all.Get(i)
		w.addMessages(all.Get(i).Messages())
	}
}
