package protobuf

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/bufbuild/protocompile/linker"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// extension is the number of an extension in the message that it extends.
type extension struct {
	of     protoreflect.FullName
	number protoreflect.FieldNumber
}

// extensions finds and caches the extensions visible to a file. The first lookup scans all
// messages.
type extensions struct {
	linker.Resolver
	found map[extension]protoreflect.ExtensionType
}

func (e extensions) FindExtensionByNumber(of protoreflect.FullName, number protoreflect.FieldNumber) (protoreflect.ExtensionType, error) {
	x, ok := e.found[extension{of, number}]
	if !ok {
		x, _ = e.Resolver.FindExtensionByNumber(of, number)
		e.found[extension{of, number}] = x
	}
	if x == nil {
		return nil, protoregistry.NotFound
	}
	return x, nil
}

// optionLines writes the options of a descriptor as statements.
func (w *writer) optionLines(d, in protoreflect.Descriptor) {
	for i, o := range w.optionList(d.Options(), in) {
		if i == 0 && w.depth == 0 {
			w.WriteByte('\n')
		}
		w.line("option %s;", o)
	}
}

// inBrackets formats the options that follow a field.
func inBrackets(options []string) string {
	if len(options) == 0 {
		return ""
	}
	return " [" + strings.Join(options, ", ") + "]"
}

// optionList returns the options that are set, as name = value, ordered by number. Extension names
// are relative to the scope in.
func (w *writer) optionList(options proto.Message, in protoreflect.Descriptor) []string {
	if w.full() || proto.Size(options) == 0 {
		return nil
	}
	// Decode the options again, because they may have been decoded without some extensions.
	raw, err := proto.MarshalOptions{AllowPartial: true}.Marshal(options)
	m := options.ProtoReflect().New()
	if err != nil || w.options.Unmarshal(raw, m.Interface()) != nil {
		return nil
	}
	if w.countOptions(m, 0); w.full() {
		return nil
	}
	var all []string
	for _, s := range settings(m) {
		name := string(s.field.Name())
		if s.field.IsExtension() {
			name = "(" + w.name(s.field, in) + ")"
		}
		for _, v := range s.values() {
			all = append(all, name+" = "+v)
		}
	}
	return all
}

// countOptions adds to optionBytes. One byte of a list can stand for the name of its option and for
// an enum symbol.
func (w *writer) countOptions(m protoreflect.Message, depth int) {
	if depth > nestingMax {
		w.optionBytes += textBytesMax // each level copies its text, and checkText would reject the result
		return
	}
	count := func(f protoreflect.FieldDescriptor, v protoreflect.Value) {
		w.optionBytes += len(f.FullName())
		if f.Message() != nil {
			w.countOptions(v.Message(), depth+1)
		} else if f.Enum() != nil {
			w.optionBytes += len(value(f, v))
		}
	}
	for f, v := range m.Range {
		switch {
		case f.IsMap():
			for _, entry := range v.Map().Range {
				count(f.MapValue(), entry)
			}
		case f.IsList():
			for i := range v.List().Len() {
				count(f, v.List().Get(i))
			}
		default:
			count(f, v)
		}
	}
}

// fieldOptions returns the options of a field, including default and json_name, which a descriptor
// stores separately.
func (w *writer) fieldOptions(f protoreflect.FieldDescriptor) []string {
	var all []string
	if f.HasDefault() {
		if e := f.DefaultEnumValue(); e != nil {
			all = append(all, "default = "+string(e.Name()))
		} else {
			all = append(all, "default = "+value(f, f.Default()))
		}
	}
	if !f.IsExtension() && f.JSONName() != jsonName(string(f.Name())) {
		all = append(all, "json_name = "+quoted([]byte(f.JSONName())))
	}
	return append(all, w.optionList(f.Options(), f.Parent())...)
}

// jsonName returns the default JSON name of a field.
func jsonName(name string) string {
	var b strings.Builder
	upper := false
	for _, c := range []byte(name) {
		switch {
		case c == '_':
			upper = true
			continue
		case upper && 'a' <= c && c <= 'z':
			c -= 'a' - 'A'
		}
		upper = false
		b.WriteByte(c)
	}
	return b.String()
}

// optionValue is a field of options that is set.
type optionValue struct {
	field protoreflect.FieldDescriptor
	value protoreflect.Value
}

func settings(m protoreflect.Message) []optionValue {
	var all []optionValue
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		all = append(all, optionValue{f, v})
		return true
	})
	slices.SortFunc(all, func(a, b optionValue) int { return cmp.Compare(a.field.Number(), b.field.Number()) })
	return all
}

// values returns the formatted value of a setting, or several values for a list or map.
func (s optionValue) values() []string {
	var all []string
	switch {
	case s.field.IsMap():
		s.value.Map().Range(func(k protoreflect.MapKey, v protoreflect.Value) bool {
			all = append(all, fmt.Sprintf("{ key: %s value: %s }", value(s.field.MapKey(), k.Value()), value(s.field.MapValue(), v)))
			return true
		})
		slices.Sort(all)
	case s.field.IsList():
		for i := range s.value.List().Len() {
			all = append(all, value(s.field, s.value.List().Get(i)))
		}
	default:
		all = append(all, value(s.field, s.value))
	}
	return all
}

// value formats one value in .proto syntax.
func value(f protoreflect.FieldDescriptor, v protoreflect.Value) string {
	switch f.Kind() {
	case protoreflect.MessageKind, protoreflect.GroupKind:
		return literal(v.Message())
	case protoreflect.EnumKind:
		if e := f.Enum().Values().ByNumber(v.Enum()); e != nil {
			return string(e.Name())
		}
		return strconv.Itoa(int(v.Enum()))
	case protoreflect.StringKind:
		return quoted([]byte(v.String()))
	case protoreflect.BytesKind:
		return quoted(v.Bytes())
	case protoreflect.FloatKind:
		return floating(v.Float(), 32)
	case protoreflect.DoubleKind:
		return floating(v.Float(), 64)
	}
	return v.String()
}

func literal(m protoreflect.Message) string {
	var b strings.Builder
	b.WriteString("{")
	for _, s := range settings(m) {
		values := s.values()
		text := values[0]
		if s.field.IsList() || s.field.IsMap() {
			text = "[" + strings.Join(values, ", ") + "]"
		}
		fmt.Fprintf(&b, " %s: %s", s.field.TextName(), text)
	}
	b.WriteString(" }")
	return b.String()
}

func floating(v float64, bits int) string {
	switch {
	case math.IsInf(v, 1):
		return "inf"
	case math.IsInf(v, -1):
		return "-inf"
	case math.IsNaN(v):
		return "nan"
	}
	return strconv.FormatFloat(v, 'g', -1, bits)
}

// quoted returns a string literal for text or bytes.
func quoted(s []byte) string {
	b := []byte{'"'}
	for len(s) > 0 {
		r, n := utf8.DecodeRune(s)
		switch {
		case r == '"' || r == '\\':
			b = append(b, '\\', s[0])
		case r == '\n':
			b = append(b, `\n`...)
		case r < ' ' || r == 0x7f || r == utf8.RuneError && n == 1:
			b = fmt.Appendf(b, `\%03o`, s[0])
		default:
			b = append(b, s[:n]...)
		}
		s = s[n:]
	}
	return string(append(b, '"'))
}
