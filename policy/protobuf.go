package policy

import (
	"cmp"
	"fmt"
	"math"
	"strconv"

	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"tidewater/internal/limit/memory"
	"tidewater/internal/logio"
	"tidewater/internal/topicconfig"
	"tidewater/schema/serde"
)

// A message is decoded and encoded again by the library. So a field that occurs twice has the value
// that consumers see, and the other occurrence is not stored.

const (
	errProtobuf = violationError("does not fit its Protobuf schema")
	errOneofs   = violationError("sets fields of large oneofs too often; send smaller values")
	// errUnknownField: a mask cannot know whether the field is one of its own under another number.
	errUnknownField = violationError("has a field that its Protobuf schema lacks")
)

func (d *decoder) protobuf(of protoreflect.MessageDescriptor, data []byte) error {
	if err := d.measure(of, data, 0); err != nil {
		return err
	}
	release, ok := d.memory.ClaimTree(d.steps)
	if !ok {
		return fmt.Errorf("%w: %w", logio.ErrNotChecked, memory.ErrExhausted)
	}
	defer release()
	m := dynamicpb.NewMessage(of)
	if serde.UnmarshalProtobuf(proto.UnmarshalOptions{Resolver: new(protoregistry.Types)}, data, m) != nil {
		return errProtobuf
	}
	d.steps = 0
	if err := d.message("", m, 0); err != nil || d.masker == nil {
		return err
	}
	d.steps = 0
	d.maskMessage(m, d.masker.top(d.masker.root(), func(name string) bool { return of.Fields().ByName(protoreflect.Name(name)) != nil }))
	if d.misfit != nil {
		return nil
	}
	out, err := proto.MarshalOptions{Deterministic: true}.MarshalAppend(d.out, m)
	if d.out = out; err != nil {
		d.misfit = violationError("lacks a required field after the masks")
	}
	return nil
}

// measure counts the fields and items of a message before the library decodes it: two bytes can
// become hundreds.
func (d *decoder) measure(of protoreflect.MessageDescriptor, data []byte, depth int) error {
	if depth >= depthMax {
		return errDepth
	}
	for len(data) > 0 {
		number, wire, n := protowire.ConsumeTag(data)
		if n < 0 || wire == protowire.StartGroupType {
			return errProtobuf
		}
		size := protowire.ConsumeFieldValue(number, wire, data[n:])
		if size < 0 {
			return errProtobuf
		}
		f := of.Fields().ByNumber(number)
		if f == nil {
			return errUnknownField
		}
		if d.decodeSteps += serde.DecodeSteps(f, wire, size); d.decodeSteps > serde.DecodeStepsMax {
			return errOneofs
		}
		if wire == protowire.BytesType {
			inner, _ := protowire.ConsumeBytes(data[n:])
			d.steps += serde.PackedItems(f, inner)
			if f.Message() != nil {
				if err := d.measure(f.Message(), inner, depth+1); err != nil {
					return err
				}
			}
		}
		if d.steps++; d.steps > nodesMax {
			return errNodes
		}
		data = data[n+size:]
	}
	return nil
}

// fieldStepsMax limits the fields, set or not, in all messages of a value.
const fieldStepsMax = 10 * nodesMax

// message adds the nodes of a message, and of its fields that are set.
func (d *decoder) message(name string, m protoreflect.Message, depth int) error {
	fields := m.Descriptor().Fields()
	if d.steps += fields.Len(); d.steps > fieldStepsMax {
		return errNodes
	}
	if len(m.GetUnknown()) > 0 { // a known number with another wire type
		return errUnknownField
	}
	at, err := d.open(name, objectNode, depth)
	for i := 0; i < fields.Len() && err == nil; i++ {
		if f := fields.Get(i); m.Has(f) {
			err = d.field(f, m.Get(f), depth+1)
		}
	}
	if err == nil {
		d.close(at)
		d.nodes[at].shown = (&celMessage{d, int32(at), m.Descriptor()}).unwrap()
	}
	return err
}

func (d *decoder) field(f protoreflect.FieldDescriptor, v protoreflect.Value, depth int) error {
	name, kind := string(f.Name()), listNode
	if f.IsMap() {
		kind = objectNode
	} else if !f.IsList() {
		return d.item(name, f, v, depth)
	}
	at, err := d.open(name, kind, depth)
	if err == nil && f.IsMap() {
		err = d.entries(at, f, v.Map(), depth+1)
	}
	for i := 0; err == nil && f.IsList() && i < v.List().Len(); i++ {
		err = d.item("", f, v.List().Get(i), depth+1)
	}
	if err == nil {
		d.close(at)
	}
	return err
}

// entries adds the parts of the map that begins at a node.
func (d *decoder) entries(at int, f protoreflect.FieldDescriptor, m protoreflect.Map, depth int) error {
	// The names of nodes are strings, so rules get other keys in a map of their own.
	var typed map[ref.Val]ref.Val
	if f.MapKey().Kind() != protoreflect.StringKind {
		typed = make(map[ref.Val]ref.Val, m.Len())
	}
	for key, v := range m.Range {
		i := int32(len(d.nodes))
		if err := d.item(key.String(), f.MapValue(), v, depth); err != nil {
			return err
		}
		if typed != nil {
			typed[types.DefaultTypeAdapter.NativeToValue(key.Interface())] = d.show(i)
		}
	}
	if typed != nil {
		d.nodes[at].shown = &celObject{d: d, at: int32(at), mapped: types.NewRefValMap(types.DefaultTypeAdapter, typed)}
	}
	return nil
}

// item adds one value of a field's type.
func (d *decoder) item(name string, f protoreflect.FieldDescriptor, v protoreflect.Value, depth int) error {
	switch value := v.Interface().(type) {
	case protoreflect.Message:
		return d.message(name, value, depth)
	case protoreflect.EnumNumber:
		err := d.add(name, intNode, "", uint64(value))
		if err == nil {
			d.nodes[len(d.nodes)-1].shown = celEnum{types.Int(value), f.Enum()}
		}
		return err
	case string:
		return d.add(name, stringNode, value, 0)
	case []byte:
		return d.add(name, bytesNode, string(value), 0)
	case bool:
		return d.add(name, boolNode, "", protowire.EncodeBool(value))
	case float32, float64:
		return d.add(name, doubleNode, "", math.Float64bits(v.Float()))
	case uint32, uint64:
		return d.add(name, uintNode, "", v.Uint())
	}
	return d.add(name, intNode, "", uint64(v.Int()))
}

// maskMessage applies the masks below a position.
func (d *decoder) maskMessage(m protoreflect.Message, p maskPosition) {
	switch m.Descriptor().FullName() {
	case "google.protobuf.Any", "google.protobuf.Struct", "google.protobuf.Value", "google.protobuf.ListValue":
		d.misfit = violationError("has a google.protobuf.Any or Struct on the path of a mask")
		return
	}
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		if d.misfit = cmp.Or(d.misfit, d.ctx.Err()); d.misfit != nil {
			return false
		}
		inner := d.masker.enter(p, string(f.Name()), f.JSONName())
		if f.Kind() == protoreflect.StringKind && !f.IsList() {
			d.masker.compareWithKey(inner, v.String())
		}
		switch {
		case !inner.masked():
		case inner.removed():
			m.Clear(f)
		case f.IsMap():
			d.maskMap(f.MapValue(), v.Map(), inner)
		case f.IsList():
			for i := range v.List().Len() {
				v.List().Set(i, d.maskItem(f, v.List().Get(i), inner))
			}
		default:
			m.Set(f, d.maskItem(f, v, inner))
		}
		return true
	})
}

func (d *decoder) maskMap(of protoreflect.FieldDescriptor, m protoreflect.Map, p maskPosition) {
	if p.hit != nil {
		d.refuse(p.hit)
	}
	m.Range(func(key protoreflect.MapKey, v protoreflect.Value) bool {
		if d.misfit = cmp.Or(d.misfit, d.ctx.Err()); d.misfit != nil {
			return false
		}
		if inner := d.masker.enter(p, key.String()); inner.removed() {
			m.Clear(key)
		} else if inner.masked() {
			m.Set(key, d.maskItem(of, v, inner))
		}
		return true
	})
}

// maskItem returns one value of a field's type after the masks.
func (d *decoder) maskItem(f protoreflect.FieldDescriptor, v protoreflect.Value, p maskPosition) protoreflect.Value {
	masked, ok := v, true
	switch {
	case d.misfit != nil:
	case f.Message() != nil && wrappedField(f.Message()) != nil:
		// A wrapper stands for its value, which a path may also name.
		wrapper, value := v.Message(), wrappedField(f.Message())
		if p = p.join(d.masker.enter(p, "value")); p.removed() {
			wrapper.Clear(value)
		} else {
			wrapper.Set(value, d.maskItem(value, wrapper.Get(value), p))
		}
	case p.hit != nil:
		d.steps += max(len(p.hit.With), 2*(digestBytes+proofBytes))
		masked, ok = d.masker.newItem(f, v, p)
	case f.Message() != nil:
		d.maskMessage(v.Message(), p)
	case f.Kind() == protoreflect.StringKind:
		if text, changed := d.maskEmbedded(v.String(), p); changed {
			d.steps += len(text) - len(v.String())
			masked = protoreflect.ValueOfString(text)
		}
	}
	if d.steps > growthBytesMax {
		d.misfit = errGrown
	}
	if !ok {
		d.refuse(p.hit)
		return v
	}
	return masked
}

// newItem returns the replacement or the hash of a value, and false if that does not fit its type.
func (m *masker) newItem(f protoreflect.FieldDescriptor, v protoreflect.Value, p maskPosition) (protoreflect.Value, bool) {
	with := p.hit
	switch value := v.Interface().(type) {
	case string:
		text, ok := m.newText(p, value)
		return protoreflect.ValueOfString(text), ok
	case []byte:
		text, ok := m.newText(p, string(value))
		return protoreflect.ValueOfBytes([]byte(text)), ok
	case protoreflect.EnumNumber:
		if symbol := f.Enum().Values().ByName(protoreflect.Name(with.text)); symbol != nil && with.Action == topicconfig.MaskReplace {
			return protoreflect.ValueOfEnum(symbol.Number()), true
		}
	case bool:
		b, ok := with.boolean()
		return protoreflect.ValueOfBool(b), ok
	case int32:
		n, ok := with.integer(32)
		return protoreflect.ValueOfInt32(int32(n)), ok
	case int64:
		n, ok := with.integer(64)
		return protoreflect.ValueOfInt64(n), ok
	case uint32:
		n, err := strconv.ParseUint(with.With, 10, 32)
		return protoreflect.ValueOfUint32(uint32(n)), err == nil
	case uint64:
		n, err := strconv.ParseUint(with.With, 10, 64)
		return protoreflect.ValueOfUint64(n), err == nil
	case float32:
		x, ok := with.float(32)
		return protoreflect.ValueOfFloat32(float32(x)), ok
	case float64:
		x, ok := with.float(64)
		return protoreflect.ValueOfFloat64(x), ok
	}
	return v, false
}
