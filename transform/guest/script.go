package guest

// This file runs JavaScript. Only the child uses it. An exception is a panic here, as in goja.

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"regexp"
	"strconv"
	"strings"

	"github.com/dop251/goja"
	"github.com/dop251/goja/parser"
)

const (
	scriptName   = "transform.js"
	callDepthMax = 1000

	resultAdvice = "return a record such as {key: record.key, value: ...}, an array of records, or nothing"
)

// script is an instance of a script.
type script struct {
	*child
	vm                 *goja.Runtime
	stringify, rawJSON goja.Callable
	digits             digitTable
	compiled           compiledSchemas
	uint8Array         goja.Value
	objectPrototype    *goja.Object
	payload            []byte // a buffer
}

var (
	moduleSyntax   = regexp.MustCompile(`(?m)^\s*(import|export)\b`)
	compiledSyntax = regexp.MustCompile(`(?m)^(package main|fn main)\b`)
)

// compileScript returns a function that runs a new instance until that fails.
func compileScript(c *child, code []byte) (run func() error, err error) {
	// By default the parser reads the file that a comment names as the source map.
	tree, err := goja.Parse(scriptName, string(code), parser.WithDisableSourceMaps)
	var program *goja.Program
	if err == nil {
		program, err = goja.CompileAST(tree, false)
	}
	if err != nil {
		text, _, _ := strings.Cut(strings.TrimPrefix(firstLine(err), "SyntaxError: "), " (and ")
		advice := "correct it"
		switch {
		case compiledSyntax.Match(code):
			advice = "build Go or Rust first, and name the .wasm file"
		case moduleSyntax.Match(code):
			advice = "write a plain script, without import and export"
		}
		return nil, faultf("the code is neither WebAssembly nor valid JavaScript (%s): %s", text, advice)
	}
	if err := checkLiterals(tree); err != nil {
		return nil, err
	}
	return func() error {
		s := &script{child: c, vm: goja.New()}
		return s.explain(catch(func() error { return s.vm.Try(func() { s.run(program) }) }))
	}, nil
}

// check throws err again.
func check[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// throw throws an error of a built-in class, which the script can catch.
func (s *script) throw(class, format string, args ...any) {
	panic(check(s.vm.New(s.vm.Get(class), s.vm.ToValue(fmt.Sprintf(format, args...)))))
}

func (s *script) run(program *goja.Program) {
	s.vm.SetMaxCallStackSize(callDepthMax)
	s.vm.SetParserOptions(parser.WithDisableSourceMaps) // for eval
	s.vm.SetRandSource(rand.Float64)
	s.replaceBuiltIns()
	s.uint8Array, s.objectPrototype = s.vm.Get("Uint8Array"), s.vm.NewObject().Prototype()
	s.addGlobals()
	check(s.vm.RunProgram(program))
	transform, ok := goja.AssertFunction(s.vm.Get("transform"))
	if !ok {
		panic(faultf("the script has no function transform; write function transform(record) { return record }"))
	}
	for {
		s.next()
		s.digits = digitTable{}
		s.eachOf(check(transform(goja.Undefined(), s.input())), s.output)
	}
}

func (s *script) explain(err error) error {
	if _, ok := err.(*goja.StackOverflowError); ok {
		return faultf("the code has more than %d nested calls; look for endless recursion", callDepthMax)
	}
	thrown, ok := err.(*goja.Exception) // unwrapping it would run the script's code
	if !ok {
		return err
	}
	text := "a value without a text"
	_ = catch(func() error { // its toString can throw, too
		text = s.describe(thrown.Value())
		return nil
	})
	for _, frame := range thrown.Stack() {
		if frame.SrcName() == scriptName {
			return thrownf("the script threw in line %d: %s", frame.Position().Line, text)
		}
	}
	return thrownf("the script threw: %s", text)
}

// set defines a property. Unlike an assignment, it runs no setter, and __proto__ is a plain name.
func set(o *goja.Object, name string, value goja.Value) {
	check(0, o.DefineDataProperty(name, value, goja.FLAG_TRUE, goja.FLAG_TRUE, goja.FLAG_TRUE))
}

func (s *script) input() goja.Value {
	d := decoder{rest: s.record.payload}
	key, value, count := d.recordHead()
	headers := s.vm.CreateObject(nil)
	for range count {
		h := d.header()
		name, value := string(h.Key), stringOf(s.vm, h.Value)
		switch earlier := headers.Get(name).(type) {
		case nil:
			set(headers, name, value)
		case *goja.Object:
			set(earlier, earlier.Get("length").String(), value)
		default:
			set(headers, name, s.vm.NewArray(earlier, value))
		}
	}
	record := s.vm.NewObject()
	set(record, "key", stringOf(s.vm, key))
	set(record, "value", stringOf(s.vm, value))
	set(record, "headers", headers)
	set(record, "offset", s.vm.ToValue(s.record.offset))
	set(record, "partition", s.vm.ToValue(s.slice.partition))
	set(record, "timestamp", s.vm.ToValue(s.record.timestamp))
	return record
}

// eachOf visits the items of an array, or else the value itself.
func (s *script) eachOf(v goja.Value, visit func(goja.Value)) {
	array, ok := v.(*goja.Object)
	if !ok || array.ClassName() != "Array" {
		visit(v)
		return
	}
	for i := range array.Get("length").ToInteger() {
		visit(array.Get(strconv.FormatInt(i, 10)))
	}
}

func isUndefined(v goja.Value) bool { return v == nil || goja.IsUndefined(v) }

func isMissing(v goja.Value) bool { return isUndefined(v) || goja.IsNull(v) }

// isPlain reports whether an object is of no class, such as Array or Map.
func (s *script) isPlain(o *goja.Object) bool {
	return o.Prototype() == nil || o.Prototype() == s.objectPrototype
}

func (s *script) output(v goja.Value) {
	result, ok := v.(*goja.Object)
	switch {
	case isMissing(v) || !ok && v.StrictEquals(s.vm.ToValue(false)): // as from: return condition && record
		return
	case !ok:
		panic(faultf("the function transform returned a value that is not a record; %s", resultAdvice))
	case result.ExportType() == reflect.TypeFor[*goja.Promise]():
		panic(faultf("the function transform returned a promise; remove async"))
	}
	value := result.Get("value")
	if isUndefined(value) { // a mistake must not become a tombstone
		panic(faultf("the function transform returned an object without a value; %s", resultAdvice))
	}
	r := Record{Key: s.bytesOf(result.Get("key")), Value: s.bytesOf(value), Headers: s.headersOf(result.Get("headers"))}
	topic := 0
	if name := result.Get("topic"); !isMissing(name) {
		topic = s.topicIndex([]byte(name.String()))
	}
	s.payload = appendPayload(s.payload[:0], &r)
	s.write(topic, s.payload)
}

func (s *script) headersOf(v goja.Value) (list []Header) {
	if isMissing(v) {
		return nil
	}
	headers, ok := v.(*goja.Object)
	if !ok || !s.isPlain(headers) {
		panic(faultf("the function transform returned headers that are not a plain object; write headers: {name: value}"))
	}
	for _, name := range headers.Keys() {
		s.eachOf(headers.Get(name), func(value goja.Value) {
			if !isUndefined(value) {
				list = append(list, Header{[]byte(name), s.bytesOf(value)})
			}
		})
	}
	return list
}

// bytesOf returns nil for null, the bytes of a string or a buffer, or else JSON.
func (s *script) bytesOf(v goja.Value) []byte {
	if isMissing(v) {
		return nil
	}
	if text, ok := v.(goja.String); ok {
		return bytesOfString(text)
	}
	switch v.ExportType() {
	case reflect.TypeFor[[]byte]():
		return append([]byte{}, v.Export().([]byte)...)
	case reflect.TypeFor[goja.ArrayBuffer]():
		return append([]byte{}, v.Export().(goja.ArrayBuffer).Bytes()...)
	}
	text := check(s.stringify(goja.Undefined(), v))
	if goja.IsUndefined(text) {
		panic(s.vm.NewTypeError("a function or a symbol cannot be written; write a string, a Uint8Array or an object"))
	}
	return []byte(text.String())
}

// describe returns the text of a value for people.
func (s *script) describe(v goja.Value) string {
	if o, ok := v.(*goja.Object); ok && (o.ClassName() == "Object" || o.ClassName() == "Array") {
		if text, err := s.stringify(goja.Undefined(), v); err == nil {
			return text.String()
		}
	}
	return v.String()
}
