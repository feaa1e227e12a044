package auditlog

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"
	"net/http"
	"net/url"
	"reflect"
	"regexp"
	"strings"
	"time"
)

// refusedElementsMax is how many elements of a list the event of a refusal has. The event of a
// change has all.
const refusedElementsMax = 50

// fields reads the fields that a route names from what the handler has decoded, and from its
// answer. routes has their syntax. The request's body is never read here: a second reader could
// understand it in another way than the handler, for example if it has a key twice.
type fields struct {
	request         *http.Request
	decoded, answer reflect.Value // invalid if there is none
	refused         bool          // the request has changed nothing
}

// decodeAnswer decodes a handler's own JSON. The result is invalid for any other answer.
func decodeAnswer(text []byte) reflect.Value {
	var answer any
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	if d.Decode(&answer) != nil {
		return reflect.Value{}
	}
	return reflect.ValueOf(answer)
}

// events yields the events of a request. e has all but their actions, resources and details.
func (f fields) events(r *route, e Event) iter.Seq[Event] {
	describe := func(f fields, r *route) Event {
		noun, _, _ := strings.Cut(r.action, ".")
		e.Action, e.Resource, e.Details = r.action, Resource{noun, f.expand(r.name)}, f.details(r.details)
		return e
	}
	return func(yield func(Event) bool) {
		// A request with a list of changes has an event for each, so that each can be found by its name.
		each, ok := listRoutes[r.pattern]
		list := member(f.decoded, each.pattern)
		if !ok || list.Kind() != reflect.Slice || list.Len() == 0 {
			yield(describe(f, r))
			return
		}
		for i := 0; i < list.Len() && (!f.refused || i < refusedElementsMax); i++ {
			f.decoded = list.Index(i)
			one := describe(f, &each)
			if one.Details["together"] = list.Len(); !yield(one) {
				return
			}
		}
	}
}

// value returns a text, a number, a boolean or a list of these, and nil if there is no such field.
func (f *fields) value(field string) any {
	switch {
	case field == "<":
		return f.pick(f.answer, nil)
	case field[0] == '?':
		return textOrNil(f.request.URL.Query().Get(field[1:]))
	case field[0] == '<':
		return f.pick(f.answer, strings.Split(field[1:], "."))
	case f.request.PathValue(field) != "":
		// The catalog separates the levels of a namespace by 0x1f.
		return textOrNil(strings.ReplaceAll(f.request.PathValue(field), "\x1f", "."))
	case f.decoded.IsValid() && f.decoded.Type() == reflect.TypeFor[url.Values]():
		return textOrNil(f.decoded.Interface().(url.Values).Get(field))
	}
	return f.pick(f.decoded, strings.Split(field, "."))
}

func textOrNil(text string) any {
	if text == "" {
		return nil
	}
	return cut(text, textBytesMax)
}

// text returns a field as a part of a name.
func (f *fields) text(field string) string { return asText(f.value(field)) }

// asText joins the levels of a namespace, and other lists, by dots.
func asText(value any) string {
	switch v := value.(type) {
	case nil:
		return ""
	case []any:
		parts := make([]string, len(v))
		for i := range v {
			parts[i] = asText(v[i])
		}
		return strings.Join(parts, ".")
	}
	return fmt.Sprint(value)
}

var placeholder = regexp.MustCompile(`\{[^}]+\}`)

// expand replaces each {field} in a name by its value.
func (f *fields) expand(name string) string {
	return strings.Trim(placeholder.ReplaceAllStringFunc(name, func(field string) string { return f.text(field[1 : len(field)-1]) }), ".")
}

// details returns the listed fields that are present.
func (f *fields) details(list string) Details {
	d := Details{}
	for field := range strings.FieldsSeq(list) {
		name := strings.TrimLeft(field, "?<")
		if own, rest, ok := strings.Cut(field, "="); ok {
			name, field = own, rest
		}
		if v := f.value(field); v != nil {
			d[name] = v
		}
	}
	return d
}

// pick returns the value at a path of JSON names. It returns nil for an object, so that only named
// fields get into an event, and for an empty text, a zero and a zero time, which stand for a field
// that the request did not have.
func (f *fields) pick(v reflect.Value, path []string) any {
	v = concrete(v)
	switch {
	case !v.IsValid():
		return nil
	case v.Kind() == reflect.Slice && v.Type().Elem().Kind() != reflect.Uint8:
		var list []any
		for i := 0; i < v.Len() && (!f.refused || i < refusedElementsMax); i++ {
			if element := f.pick(v.Index(i), path); element != nil {
				list = append(list, element)
			}
		}
		if list == nil {
			return nil
		}
		return list
	case len(path) > 0:
		return f.pick(member(v, path[0]), path[1:])
	case v.Kind() == reflect.Bool:
		return v.Bool()
	case v.IsZero():
		return nil
	case v.Type() == reflect.TypeFor[json.Number]():
		return json.Number(v.String())
	case v.Kind() == reflect.String:
		return textOrNil(v.String())
	case v.CanInt():
		return v.Int()
	case v.Type() == reflect.TypeFor[time.Time]() && v.CanInterface():
		return v.Interface().(time.Time).UTC().Format(time.RFC3339Nano)
	}
	return nil
}

// concrete follows pointers and interfaces. The result is invalid for nil.
func concrete(v reflect.Value) reflect.Value {
	for v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		v = v.Elem()
	}
	return v
}

// member returns the field of a struct that has a JSON name, or the value of a map with that key.
// The result is invalid if there is none.
func member(v reflect.Value, name string) reflect.Value {
	switch v = concrete(v); {
	case v.Kind() == reflect.Map && v.Type().Key() == reflect.TypeFor[string]():
		return v.MapIndex(reflect.ValueOf(name))
	case v.Kind() == reflect.Struct:
		for i := range v.NumField() {
			field := v.Type().Field(i)
			if tag, _, _ := strings.Cut(field.Tag.Get("json"), ","); tag == name && name != "" {
				return v.Field(i)
			}
			if field.Anonymous {
				if inner := member(v.Field(i), name); inner.IsValid() {
					return inner
				}
			}
		}
	}
	return reflect.Value{}
}
