package policy

import (
	"errors"
	"reflect"
	"strings"

	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Rules see a message as CEL's specification defines it. cel-go's own support needs an environment
// and a program for each schema, and does not bound comparisons. A test compares the two.

// wellKnownName returns the name of a message of Protobuf's own package, or "". A producer can
// define such a message with any fields.
func wellKnownName(of protoreflect.MessageDescriptor) string {
	if of.FullName().Parent() != "google.protobuf" {
		return ""
	}
	return string(of.Name())
}

// wrappedField returns the field of a wrapper such as StringValue, and nil for other messages.
func wrappedField(of protoreflect.MessageDescriptor) protoreflect.FieldDescriptor {
	if !strings.HasSuffix(wellKnownName(of), "Value") || of.Fields().Len() != 1 {
		return nil
	}
	// No real wrapper has a default. Masks would write it into each empty message.
	if f := of.Fields().Get(0); f.Name() == "value" && f.Message() == nil && !f.IsList() && !f.HasDefault() {
		return f
	}
	return nil
}

// celMessage is a message whose set fields are the parts of a node. at is noNode if it is not set.
type celMessage struct {
	d  *decoder
	at int32
	of protoreflect.MessageDescriptor
}

// unwrap returns the value that a well-known type stands for, and otherwise the message.
func (m *celMessage) unwrap() ref.Val {
	// Reading a field that is itself a message could lead back here without an end.
	plain := func(name protoreflect.Name) ref.Val {
		if f := m.of.Fields().ByName(name); f != nil && f.Message() != nil && f.Cardinality() != protoreflect.Repeated {
			return types.NoSuchOverloadErr()
		}
		return m.Get(types.String(name))
	}
	switch name, wrapper := wellKnownName(m.of), wrappedField(m.of) != nil; {
	case m.at == noNode && (wrapper || name == "Any"):
		return types.NullValue
	case wrapper:
		return plain("value")
	case name == "Struct":
		return plain("fields")
	case name == "ListValue":
		return plain("values")
	case name == "Value":
		if m.at == noNode || m.d.nodes[m.at].number == 0 || m.d.find(m.at, "null_value") > 0 {
			return types.NullValue
		}
		return m.d.show(m.at + 1)
	case name == "Timestamp" || name == "Duration":
		seconds, _ := plain("seconds").(types.Int)
		nanos, _ := plain("nanos").(types.Int)
		if name == "Duration" {
			return types.Duration{Duration: (&durationpb.Duration{Seconds: int64(seconds), Nanos: int32(nanos)}).AsDuration()}
		}
		return types.Timestamp{Time: (&timestamppb.Timestamp{Seconds: int64(seconds), Nanos: int32(nanos)}).AsTime()}
	}
	return m
}

// field returns a field of the schema, or nil, and its node.
func (m *celMessage) field(key ref.Val) (protoreflect.FieldDescriptor, int32) {
	name, _ := key.(types.String)
	return m.of.Fields().ByName(protoreflect.Name(name)), m.d.find(m.at, string(name))
}

// IsSet implements traits.FieldTester. A field that only other versions of the schema have is not
// set.
func (m *celMessage) IsSet(key ref.Val) ref.Val {
	f, at := m.field(key)
	if f == nil && wellKnownName(m.of) == "Any" { // its content may have the field
		return missingField(key)
	}
	return types.Bool(at != noNode)
}

// Get implements traits.Indexer. A field that is not set has its default.
func (m *celMessage) Get(key ref.Val) ref.Val {
	switch f, at := m.field(key); {
	case f == nil:
		return missingField(key)
	case at != noNode:
		return m.d.show(at)
	case f.IsMap():
		return types.NewRefValMap(types.DefaultTypeAdapter, nil)
	case f.IsList():
		return types.NewRefValList(types.DefaultTypeAdapter, nil)
	case f.Message() != nil:
		return (&celMessage{m.d, noNode, f.Message()}).unwrap()
	case f.Enum() != nil:
		return celEnum{types.Int(f.Default().Enum()), f.Enum()}
	default:
		return types.DefaultTypeAdapter.NativeToValue(f.Default().Interface())
	}
}

// Equal implements ref.Val. Equal messages have the same fields set, to equal values.
func (m *celMessage) Equal(other ref.Val) ref.Val {
	o, ok := other.(*celMessage)
	switch {
	case m.of.FullName() == "google.protobuf.Any": // CEL compares its content, which is not decoded
		return types.NoSuchOverloadErr()
	case !ok || m.of != o.of || m.fieldsSet() != o.fieldsSet():
		return types.False
	case m.fieldsSet() > 0:
		m.d.compare(m.at)
	}
	// The nodes are in the order of the schema.
	nodes, j := m.d.nodes, o.at+1
	for i := range m.d.parts(m.at) {
		if nodes[i].name != nodes[j].name {
			return types.False
		}
		if same := equal(m.d.show(i), m.d.show(j)); same != types.True {
			return same
		}
		j = nodes[j].end
	}
	return types.True
}

func (m *celMessage) fieldsSet() uint64 {
	if m.at == noNode {
		return 0
	}
	return m.d.nodes[m.at].number
}

// ConvertToType implements ref.Val.
func (m *celMessage) ConvertToType(t ref.Type) ref.Val {
	if t != types.TypeType {
		return types.NoSuchOverloadErr()
	}
	return types.NewObjectType(string(m.of.FullName()))
}

func (m *celMessage) Type() ref.Type                            { return types.NewObjectType(string(m.of.FullName())) }
func (m *celMessage) Value() any                                { return m }
func (m *celMessage) ConvertToNative(reflect.Type) (any, error) { return nil, errors.ErrUnsupported }

// celEnum is an int, as in CEL. It also equals its name, which is what a table shows.
type celEnum struct {
	types.Int
	of protoreflect.EnumDescriptor
}

// ConvertToType implements ref.Val. The string is the name, if the schema has one.
func (e celEnum) ConvertToType(t ref.Type) ref.Val {
	if symbol := e.of.Values().ByNumber(protoreflect.EnumNumber(e.Int)); symbol != nil && t == types.StringType {
		return types.String(symbol.Name())
	}
	return e.Int.ConvertToType(t)
}

// Equal implements ref.Val.
func (e celEnum) Equal(other ref.Val) ref.Val {
	if _, ok := other.(types.String); ok {
		return e.ConvertToType(types.StringType).Equal(other)
	}
	return e.Int.Equal(enumNumber(other))
}

// Compare implements traits.Comparer.
func (e celEnum) Compare(other ref.Val) ref.Val { return e.Int.Compare(enumNumber(other)) }

// enumNumber returns the number of an enum, and any other value as it is.
func enumNumber(v ref.Val) ref.Val {
	if e, ok := v.(celEnum); ok {
		return e.Int
	}
	return v
}
