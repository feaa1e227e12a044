package guest

// This file has what a script can use in addition to the language.

import (
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/dop251/goja"
)

type scriptFunction = func(goja.FunctionCall) goja.Value

func (s *script) addGlobals() {
	env := s.vm.CreateObject(nil)
	for _, name := range slices.Sorted(maps.Keys(s.Env)) {
		set(env, name, s.vm.ToValue(s.Env[name]))
	}
	stdout, stderr := s.printer(s.stdout), s.printer(s.stderr)
	for name, value := range map[string]any{
		"env":     env,
		"console": s.object("log", stdout, "info", stdout, "debug", stdout, "warn", stderr, "error", stderr),
		"registry": s.object("schema", s.registrySchema, "subject", s.registrySubject, "create", s.registryCreate,
			"decode", s.registryDecode, "encode", s.registryEncode),
		"toBytes": s.toBytes,
		"toText":  func(call goja.FunctionCall) goja.Value { return stringOf(s.vm, s.bytesOf(call.Argument(0))) },
	} {
		set(s.vm.GlobalObject(), name, s.vm.ToValue(value))
	}
}

// object takes names and values in turns.
func (s *script) object(properties ...any) *goja.Object {
	o := s.vm.NewObject()
	for pair := range slices.Chunk(properties, 2) {
		set(o, pair[0].(string), s.vm.ToValue(pair[1]))
	}
	return o
}

func (s *script) printer(stream *logStream) scriptFunction {
	return func(call goja.FunctionCall) goja.Value {
		words := make([]string, len(call.Arguments))
		for i, v := range call.Arguments {
			words[i] = s.describe(v)
		}
		_, _ = stream.Write([]byte(strings.Join(words, " ") + "\n"))
		return goja.Undefined()
	}
}

func (s *script) toBytes(call goja.FunctionCall) goja.Value {
	b := s.bytesOf(call.Argument(0))
	if b == nil {
		return goja.Null()
	}
	return s.newBytes(b)
}

// newBytes returns a Uint8Array that owns b.
func (s *script) newBytes(b []byte) goja.Value {
	return check(s.vm.New(s.uint8Array, s.vm.ToValue(s.vm.NewArrayBuffer(b))))
}

func (s *script) registrySchema(call goja.FunctionCall) goja.Value {
	return s.askRegistry(kindGetSchema, appendInts(nil, s.int32Of(call.Argument(0))))
}

func (s *script) registrySubject(call goja.FunctionCall) goja.Value {
	version := int32(-1)
	if !isMissing(call.Argument(1)) {
		version = s.int32Of(call.Argument(1))
	}
	return s.askRegistry(kindGetSubject, appendInts(appendString(nil, call.Argument(0).String()), version))
}

func (s *script) registryCreate(call goja.FunctionCall) goja.Value {
	given := call.Argument(1).ToObject(s.vm)
	schema := Schema{Definition: string(s.bytesOf(given.Get("schema")))}
	if name := given.Get("type"); !isMissing(name) {
		if schema.Type = int32(slices.Index(schemaTypes, name.String())); schema.Type < 0 {
			panic(s.vm.NewTypeError("the type of a schema is one of %s", strings.Join(schemaTypes, ", ")))
		}
	}
	s.eachOf(given.Get("references"), func(v goja.Value) {
		if !isMissing(v) {
			r := v.ToObject(s.vm)
			schema.References = append(schema.References,
				Reference{string(s.bytesOf(r.Get("name"))), string(s.bytesOf(r.Get("subject"))), s.int32Of(r.Get("version"))})
		}
	})
	return s.askRegistry(kindCreate, appendSchema(appendString(nil, call.Argument(0).String()), &schema))
}

func (s *script) int32Of(v goja.Value) int32 {
	if isMissing(v) || v.ToFloat() != math.Trunc(v.ToFloat()) || math.Abs(v.ToFloat()) > math.MaxInt32 {
		panic(s.vm.NewTypeError("an id or a version must be a whole number"))
	}
	return int32(v.ToInteger())
}

// registryAnswer throws if the registry refuses the request.
func (s *script) registryAnswer(kind byte, request []byte) []byte {
	body, err := s.ask(kind, request)
	if err != nil {
		s.throw("Error", "schema registry: %v", err)
	}
	return body
}

func parseAnswer(body []byte) (id, version int32, _ Schema) {
	d := decoder{rest: body}
	return d.int32(), d.int32(), d.schema()
}

func (s *script) askRegistry(kind byte, request []byte) goja.Value {
	id, version, schema := parseAnswer(s.registryAnswer(kind, request))
	var references []any
	for _, r := range schema.References {
		references = append(references, s.object("name", r.Name, "subject", r.Subject, "version", r.Version))
	}
	found := s.object("id", id, "type", schemaTypes[schema.Type], "schema", schema.Definition, "references", s.vm.NewArray(references...))
	if kind != kindGetSchema {
		set(found, "version", s.vm.ToValue(version))
	}
	return found
}
