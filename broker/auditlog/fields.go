package auditlog

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"strings"
)

// refusedElementsMax is how many elements of a JSON array the event of a refusal has. The event of
// a change has all.
const refusedElementsMax = 50

// fields reads the fields that a route names from a request and its answer. routes has their
// syntax.
type fields struct {
	request      *http.Request
	body, answer []byte
	form         bool // body is a form, not JSON
	refused      bool // the request has changed nothing
}

// value returns a text, a number, a boolean or a list of these, and nil if there is no such field.
func (f *fields) value(field string) any {
	switch {
	case field[0] == '?':
		return textOrNil(f.request.URL.Query().Get(field[1:]))
	case field[0] == '<':
		return f.pick(f.answer, strings.Split(field[1:], "."))
	case f.request.PathValue(field) != "":
		// The catalog separates the levels of a namespace by 0x1f.
		return textOrNil(strings.ReplaceAll(f.request.PathValue(field), "\x1f", "."))
	case f.form:
		form, _ := url.ParseQuery(string(f.body)) // the handler reports the error
		return textOrNil(form.Get(field))
	}
	return f.pick(f.body, strings.Split(field, "."))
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
		if v := f.value(field); v != nil {
			d[strings.TrimLeft(field, "?<")] = v
		}
	}
	return d
}

// pick returns the value at a path in a JSON text. It returns nil for an object, so that only named
// fields get into an event. Like a handler that decodes the text into a struct, it ignores the case
// of names, and takes the last of two fields with one name.
func (f *fields) pick(text []byte, path []string) any { return f.pickWithin(text, path, len(path)+2) }

// pickWithin is pick with a limit on the depth, since each level reads its text again.
func (f *fields) pickWithin(text []byte, path []string, depth int) (value any) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()
	first, err := d.Token()
	var part json.RawMessage
	switch {
	case err != nil || depth < 0:
	case first == json.Delim('['):
		var list []any
		for n := 0; (!f.refused || n < refusedElementsMax) && d.More() && d.Decode(&part) == nil; n++ {
			if v := f.pickWithin(part, path, depth-1); v != nil {
				list = append(list, v)
			}
		}
		if list != nil {
			value = list
		}
	case first == json.Delim('{'):
		for len(path) > 0 && d.More() {
			key, err := d.Token()
			if err != nil || d.Decode(&part) != nil {
				break
			}
			if name, _ := key.(string); strings.EqualFold(name, path[0]) {
				if v := f.pickWithin(part, path[1:], depth-1); v != nil {
					value = v
				}
			}
		}
	case len(path) == 0:
		if value = first; len(text) > textBytesMax {
			value = cut(fmt.Sprint(first), textBytesMax)
		}
	}
	return value
}
