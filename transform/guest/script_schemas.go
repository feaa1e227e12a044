package guest

// This file has registry.decode and registry.encode. They compile schemas in the child, so the
// script's limits on memory and time cover that work.

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"

	"github.com/dop251/goja"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"tidewater/schema"
	"tidewater/schema/language"
	"tidewater/schema/serde"
)

// compiledMax and compiledBytesMax limit the schemas that stay compiled, by their number and their
// texts.
const compiledMax, compiledBytesMax = 64, 512 << 10

// compiledSchemas has schemas by the registry's answer, because an id can get another schema.
type compiledSchemas struct {
	byAnswer map[string]*serde.Schema
	bytes    int
}

// schemaOf returns a schema of the registry with all that it refers to.
func (s *script) schemaOf(id int32) *serde.Schema {
	c, answer := &s.compiled, s.registryAnswer(kindGetSchema, appendInts(nil, id))
	if known := c.byAnswer[string(answer)]; known != nil {
		return known
	}
	_, _, root := parseAnswer(answer)
	sources := schema.Sources{Language: language.Name(schemaTypes[root.Type]), Text: root.Definition}
	s.addReferences(&sources, root.References, map[string]bool{})
	found := serde.NewSchema(sources, serde.SchemaBytesMax)
	if c.bytes += found.Bytes(); c.byAnswer == nil || len(c.byAnswer) == compiledMax || c.bytes > compiledBytesMax {
		*c = compiledSchemas{byAnswer: map[string]*serde.Schema{}, bytes: found.Bytes()}
	}
	c.byAnswer[string(answer)] = found
	return found
}

// addReferences adds each schema after those that it needs. callsMax limits their number.
func (s *script) addReferences(to *schema.Sources, references []Reference, seen map[string]bool) {
	for _, r := range references {
		if !seen[r.Name] {
			seen[r.Name] = true
			_, _, found := parseAnswer(s.registryAnswer(kindGetSubject, appendInts(appendString(nil, r.Subject), r.Version)))
			s.addReferences(to, found.References, seen)
			to.References = append(to.References, language.Source{Name: r.Name, Text: found.Definition})
		}
	}
}

// registryDecode returns {schema, value} for a key or value that begins with the id of its schema.
func (s *script) registryDecode(call goja.FunctionCall) goja.Value {
	data := serde.Encoded{Data: s.bytesOf(call.Argument(0))}
	ref, ok := data.Ref()
	if !ok || ref.ByGUID {
		s.throw("TypeError", "registry.decode needs data that begins with the id of a schema; skip null, and use JSON.parse for plain JSON")
	}
	named := s.object("id", ref.ID)
	result := s.object("schema", named)
	if err := s.decode(s.schemaOf(ref.ID), data, result, named); err != nil {
		s.throw("TypeError", "cannot decode with schema %d: %v", ref.ID, err)
	}
	return result
}

// decode sets result.value, and for Protobuf named.message.
func (s *script) decode(of *serde.Schema, data serde.Encoded, result, named *goja.Object) error {
	indexes, payload, err := data.Payload(of.Language)
	if err != nil {
		return err
	}
	t, err := of.Type(indexes)
	switch {
	case err != nil:
		return err
	case t.Avro != nil:
		r := avroReader{Reader: serde.Reader{Data: payload}, s: s}
		if !r.read(result, "value", t.Avro, 0) || !r.AvroEnd() {
			return errors.New(r.Reason())
		}
		return nil
	case t.Message != nil:
		set(named, "message", s.vm.ToValue(string(t.Message.FullName())))
		if payload, err = protobufToJSON(of, t.Message, payload); err != nil {
			return err
		}
	}
	set(result, "value", s.parseJSON(payload))
	return nil
}

func protobufToJSON(of *serde.Schema, message protoreflect.MessageDescriptor, payload []byte) ([]byte, error) {
	whole, known := dynamicpb.NewMessage(message), dynamicpb.NewMessage(message)
	if err := (proto.UnmarshalOptions{RecursionLimit: serde.NestingMax}).Unmarshal(payload, whole); err != nil {
		return nil, err
	}
	// JSON would drop such a field without an error.
	if (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(payload, known) != nil || proto.Size(known) != proto.Size(whole) {
		return nil, errors.New("the data has a field that the schema lacks; let the producer register its schema")
	}
	return protojson.MarshalOptions{UseProtoNames: true, EmitDefaultValues: true, Resolver: check(of.AnyTypes())}.Marshal(whole)
}

// registryEncode returns the id of a schema and a value in its encoding, as a Uint8Array.
func (s *script) registryEncode(call goja.FunctionCall) goja.Value {
	named, ok := call.Argument(0).(*goja.Object)
	if !ok || isUndefined(call.Argument(1)) {
		s.throw("TypeError", "registry.encode needs a schema and a value; get the schema from registry.decode or registry.subject")
	}
	id := s.int32Of(named.Get("id"))
	data, err := s.encode(serde.AppendID(nil, id), s.schemaOf(id), named.Get("message"), call.Argument(1))
	if err != nil {
		s.throw("TypeError", "cannot encode with schema %d: %v", id, err)
	}
	return s.newBytes(data)
}

func (s *script) encode(out []byte, of *serde.Schema, message, value goja.Value) ([]byte, error) {
	t, err := of.Type(nil)
	if err != nil {
		return nil, err
	}
	if t.Avro != nil {
		w := avroWriter{s: s, out: out}
		err = w.write(s.object("value", value), "value", t.Avro, 0)
		return w.out, err
	}
	text := []byte(check(s.stringify(goja.Undefined(), value)).String())
	if t.JSON != nil {
		return append(out, text...), t.JSON.Validate(context.Background(), text)
	}
	types := check(of.AnyTypes()) // Type has compiled the file
	if !isMissing(message) {
		found, err := types.FindMessageByName(protoreflect.FullName(message.String()))
		if err != nil || found.Descriptor().ParentFile().Path() != t.Message.ParentFile().Path() {
			return nil, errors.New("it has no such message; write the name with its package")
		}
		t.Message = found.Descriptor()
	}
	m := dynamicpb.NewMessage(t.Message)
	if err := (protojson.UnmarshalOptions{Resolver: types, RecursionLimit: serde.NestingMax}).Unmarshal(text, m); err != nil {
		return nil, err
	}
	return proto.MarshalOptions{Deterministic: true}.MarshalAppend(appendIndexes(out, t.Message), m)
}

// appendIndexes appends the serde.MessageIndexes of a message.
func appendIndexes(out []byte, message protoreflect.Descriptor) []byte {
	var indexes []int
	for ; message.Parent() != nil; message = message.Parent() {
		indexes = append(indexes, message.Index())
	}
	if slices.Equal(indexes, []int{0}) {
		return append(out, 0)
	}
	out = binary.AppendVarint(out, int64(len(indexes)))
	for _, i := range slices.Backward(indexes) {
		out = binary.AppendVarint(out, int64(i))
	}
	return out
}
