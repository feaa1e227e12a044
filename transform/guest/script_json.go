package guest

// This file has JSON.parse. The engine's own rounds numbers, and replaces halves of surrogate
// pairs.

import (
	_ "embed"
	"fmt"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"

	"github.com/dop251/goja"

	"tidewater/schema/serde"
)

//go:embed script_prelude.js
var prelude string

// replaceBuiltIns runs the prelude.
func (s *script) replaceBuiltIns() {
	run, _ := goja.AssertFunction(check(s.vm.RunScript("prelude", prelude)))
	parse := func(call goja.FunctionCall) goja.Value {
		return s.parseJSON(escapeHalves(call.Argument(0).(goja.String)))
	}
	check(run(goja.Undefined(), s.vm.ToValue(parse), s.vm.ToValue(s.withDigits), s.vm.ToValue(s.checkPattern)))
	json := s.vm.Get("JSON").ToObject(s.vm)
	s.stringify, _ = goja.AssertFunction(json.Get("stringify"))
	s.rawJSON, _ = goja.AssertFunction(json.Get("rawJSON"))
}

// escapeHalves returns a text in UTF-8, with JSON's escape for each half of a surrogate pair.
func escapeHalves(s goja.String) (b []byte) {
	text := s.String() // has U+FFFD for each half
	if !strings.ContainsRune(text, utf8.RuneError) {
		return []byte(text)
	}
	at := 0 // in UTF-16 units
	for _, r := range text {
		if r == utf8.RuneError {
			b = fmt.Appendf(b, `\u%04x`, s.CharAt(at))
		} else {
			b = utf8.AppendRune(b, r)
		}
		at += utf16.RuneLen(r)
	}
	return b
}

// jsonParser builds the values of a valid text.
type jsonParser struct {
	serde.Reader
	s *script
}

func (s *script) parseJSON(text []byte) goja.Value {
	if err := serde.CheckJSON(text); err != nil {
		s.throw("SyntaxError", "%v", err)
	}
	p := jsonParser{Reader: serde.Reader{Data: text}, s: s}
	// The first pass finds the numbers whose digits need to be kept.
	for c := p.Peek(); c != 0; c = p.Peek() {
		switch {
		case c == '"':
			p.SkipString()
		case c == '-' || c-'0' <= 9:
			s.digits.watch(p.unquoted())
		default:
			p.At++
		}
	}
	p.At = 0
	return p.value(nil, "")
}

func (p *jsonParser) unquoted() string {
	from := p.At
	p.SkipUnquoted(p.Data[from])
	return string(p.Data[from:p.At])
}

// value reads the value of a holder's property. CheckJSON has limited the depth.
func (p *jsonParser) value(holder *goja.Object, name string) goja.Value {
	vm := p.s.vm
	switch p.Peek() {
	case '{':
		o := vm.NewObject()
		if !p.Each(func(key []byte, _ int) bool {
			name := string(key)
			set(o, name, p.value(o, name))
			return true
		}) {
			p.s.throw("SyntaxError", "the name of a field is not valid Unicode; let the producer write UTF-8")
		}
		return o
	case '[':
		list, count := vm.NewArray(), 0
		p.Each(func([]byte, int) bool {
			index := strconv.Itoa(count)
			set(list, index, p.value(list, index))
			count++
			return true
		})
		return list
	case '"':
		return p.text()
	}
	switch word := p.unquoted(); word {
	case "null":
		return goja.Null()
	case "true", "false":
		return vm.ToValue(word == "true")
	default:
		return p.s.number(holder, name, word)
	}
}

func (p *jsonParser) text() goja.Value {
	from := p.At
	if text, ok := p.Text(); ok {
		return p.s.vm.ToValue(string(text))
	}
	// The string has half a surrogate pair. A valid string of JSON is also one of JavaScript.
	p.At = from
	p.SkipString()
	return check(p.s.vm.RunString("(" + string(p.Data[from:p.At]) + ")"))
}
