package columns

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/reflect/protoreflect"

	"tidewater/schema/serde"
)

// CompileProtobuf makes columns of a message's fields. Errors name the place in the schema and
// what to do.
func CompileProtobuf(message protoreflect.MessageDescriptor) (*Compiled, error) {
	c := protobufCompiler{enums: map[protoreflect.FullName]map[int32]string{}, decimals: map[protoreflect.FullName]*Type{}}
	l, err := c.message(message, nil)
	if err != nil {
		return nil, err
	}
	return l.compiled(c.parts)
}

type protobufCompiler struct {
	open  []protoreflect.FullName // messages that are being compiled
	parts int
	enums map[protoreflect.FullName]map[int32]string // symbols by number: thousands of fields may have the same large enum
	// decimals has the column for each field that is a decimal.
	decimals map[protoreflect.FullName]*Type
}

const protobufMessage = "message"

func refuseMessage(path []string, problem, remedy string) error {
	return refuseAt(protobufMessage, path, problem, remedy)
}

func (c *protobufCompiler) message(m protoreflect.MessageDescriptor, path []string) (*layout, error) {
	if m.FullName() == "google.protobuf.Timestamp" && len(path) > 0 {
		return &layout{wire: wireMoment, column: &Type{Kind: Timestamp}}, nil
	}
	if len(path) > 0 && freeForm(m) || slices.Contains(c.open, m.FullName()) || len(path) > depthMax {
		return &layout{wire: wireText, column: &Type{Kind: String}, message: m}, nil
	}
	c.open = append(c.open, m.FullName())
	defer func() { c.open = c.open[:len(c.open)-1] }()
	l := &layout{wire: wireMessage, numbers: map[protowire.Number]int{}}
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		part, err := c.field(f, append(path[:len(path):len(path)], string(f.Name())))
		if err != nil {
			return nil, err
		}
		if part.column == nil {
			continue // as if the message had no such field
		}
		l.numbers[f.Number()] = len(l.parts)
		l.parts, l.names = append(l.parts, part), append(l.names, string(f.Name()))
	}
	l.fields()
	return l, nil
}

// field compiles a field, repeated or not.
func (c *protobufCompiler) field(f protoreflect.FieldDescriptor, path []string) (*layout, error) {
	if c.parts++; c.parts > partsMax {
		return nil, refuseMessage(path, fmt.Sprintf("more than %d fields, each counted as often as its message is used", partsMax), "split the topic")
	}
	switch {
	case f.IsMap():
		elem, err := c.single(f.MapValue(), path)
		if err != nil {
			return nil, err
		}
		l := &layout{wire: wireMap, kind: f.MapKey().Kind(), parts: []*layout{elem}}
		if elem.column != nil {
			l.column = &Type{Kind: Map, Elem: elem.column}
		}
		return l, nil
	case f.IsList():
		elem, err := c.single(f, path)
		if err != nil {
			return nil, err
		}
		l := &layout{wire: wireArray, parts: []*layout{elem}}
		if elem.column != nil {
			l.column = &Type{Kind: List, Elem: elem.column}
		}
		return l, nil
	}
	l, err := c.single(f, path)
	if err == nil {
		l.nullable = f.HasPresence()
	}
	return l, err
}

// single compiles one value of a field.
func (c *protobufCompiler) single(f protoreflect.FieldDescriptor, path []string) (*layout, error) {
	if f.Message() != nil {
		if kind := serde.ProtobufLogical(f.Message()); kind != 0 {
			return c.logical(f, kind), nil
		}
		return c.message(f.Message(), path)
	}
	l := &layout{wire: wireScalar, kind: f.Kind(), column: scalarType(f.Kind())}
	if f.Enum() != nil {
		l.enum = c.symbols(f.Enum())
	}
	return l, nil
}

func (c *protobufCompiler) symbols(e protoreflect.EnumDescriptor) map[int32]string {
	if known := c.enums[e.FullName()]; known != nil {
		return known
	}
	values := e.Values()
	symbols := make(map[int32]string, values.Len())
	for i := range values.Len() {
		if n := int32(values.Get(i).Number()); symbols[n] == "" {
			symbols[n] = string(values.Get(i).Name())
		}
	}
	c.enums[e.FullName()] = symbols
	return symbols
}

// scalarType returns the column of a kind. Iceberg has no unsigned numbers.
func scalarType(k protoreflect.Kind) *Type {
	switch k {
	case protoreflect.BoolKind:
		return &Type{Kind: Bool}
	case protoreflect.Int32Kind, protoreflect.Sint32Kind, protoreflect.Sfixed32Kind:
		return &Type{Kind: Int}
	case protoreflect.Uint64Kind, protoreflect.Fixed64Kind:
		return &Type{Kind: Decimal, Precision: 20}
	case protoreflect.FloatKind:
		return &Type{Kind: Float}
	case protoreflect.DoubleKind:
		return &Type{Kind: Double}
	case protoreflect.StringKind, protoreflect.EnumKind:
		return &Type{Kind: String}
	case protoreflect.BytesKind:
		return &Type{Kind: Binary}
	}
	return &Type{Kind: Long}
}
