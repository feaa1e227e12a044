package format

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"iter"
	"slices"
	"strings"

	"tidewater/proxy/internal/fault"
	"tidewater/schema/serde"
)

// JSON is one valid JSON value without white space around it. Its methods find its parts and copy
// nothing. A tree of Go values would take up to a hundred times the memory of its text. The nil
// JSON is a field that is missing.
type JSON []byte

// ParseJSON validates a text.
func ParseJSON(text []byte) (JSON, error) {
	if err := serde.CheckJSON(text); err != nil {
		return nil, fault.New(fault.Malformed, "%v", err)
	}
	return bytes.TrimSpace(text), nil
}

// IsNull reports whether the value is null or missing.
func (j JSON) IsNull() bool { return len(j) == 0 || j[0] == 'n' }

// IsObject and IsArray report the type of the value.
func (j JSON) IsObject() bool { return len(j) > 0 && j[0] == '{' }
func (j JSON) IsArray() bool  { return len(j) > 0 && j[0] == '[' }

// Text returns the content of a string, and false for other values. It may refer to j.
func (j JSON) Text() ([]byte, bool) {
	if len(j) == 0 || j[0] != '"' {
		return nil, false
	}
	if bytes.IndexByte(j, '\\') < 0 {
		return j[1 : len(j)-1], true
	}
	var s string
	err := json.Unmarshal(j, &s)
	return []byte(s), err == nil
}

// Items yields the items of an array.
func (j JSON) Items() iter.Seq[JSON] {
	return func(yield func(JSON) bool) {
		for at := j.next(1); j[at] != ']'; {
			end := j.valueEnd(at)
			if !yield(j[at:end]) {
				return
			}
			at = j.next(end)
		}
	}
}

// Fields yields the names and values of an object.
func (j JSON) Fields() iter.Seq2[[]byte, JSON] {
	return func(yield func([]byte, JSON) bool) {
		for at := j.next(1); j[at] != '}'; {
			nameEnd := j.stringEnd(at)
			name, _ := j[at:nameEnd].Text()
			at = j.next(nameEnd)
			end := j.valueEnd(at)
			if !yield(name, j[at:end]) {
				return
			}
			at = j.next(end)
		}
	}
}

// next skips white space, commas and colons.
func (j JSON) next(at int) int {
	for j[at] <= ' ' || j[at] == ',' || j[at] == ':' {
		at++
	}
	return at
}

// stringEnd returns the index behind the string that begins at an index.
func (j JSON) stringEnd(at int) int {
	// Most strings are too short for a call of bytes.IndexByte to pay.
	for at++; j[at] != '"'; at++ {
		if j[at] == '\\' {
			at++
		}
	}
	return at + 1
}

// valueEnd returns the index behind the value that begins at an index, inside an object or array.
func (j JSON) valueEnd(at int) int {
	for depth := 0; ; {
		switch c := j[at]; {
		case c == '"':
			at = j.stringEnd(at)
			continue
		case c == '{' || c == '[':
			depth++
		case depth == 0 && (c == '}' || c == ']' || c == ',' || c <= ' '):
			return at
		case c == '}' || c == ']':
			depth--
		}
		at++
	}
}

// compact returns the value without white space between its tokens. It may refer to j.
func (j JSON) compact() []byte {
	if bytes.IndexByte(j, ' ') < 0 && bytes.IndexByte(j, '\n') < 0 && bytes.IndexByte(j, '\r') < 0 && bytes.IndexByte(j, '\t') < 0 {
		return j
	}
	var out []byte
	copied := 0
	for at := 0; at < len(j); at++ {
		if j[at] == '"' {
			at = j.stringEnd(at) - 1
		} else if j[at] <= ' ' {
			if out == nil {
				out = make([]byte, 0, len(j))
			}
			out, copied = append(out, j[copied:at]...), at+1
		}
	}
	if out == nil {
		return j
	}
	return append(out, j[copied:]...)
}

// checkSize counts the fields and items. It fails if a library would need too much memory or stack.
func (j JSON) checkSize() (parts int, _ error) {
	depth := 0
	for at := 0; at < len(j) && depth <= depthMax; at++ {
		switch j[at] {
		case '"':
			at = j.stringEnd(at) - 1
		case '{', '[':
			parts, depth = parts+1, depth+1
		case '}', ']':
			depth--
		case ',':
			parts++
		}
	}
	if parts > partsMax || depth > depthMax || len(j) > valueBytesMax {
		return 0, errLimits
	}
	return parts, nil
}

// Decode reads a body that is valid JSON into a struct. An empty body sets no field. It refuses
// unknown and repeated fields: without them, the request could mean something else.
func Decode(body JSON, into any) error {
	if len(body) == 0 {
		return nil
	}
	if !body.IsObject() {
		return fault.New(fault.Invalid, "want a JSON object")
	}
	if _, err := body.checkSize(); err != nil {
		return fault.New(fault.TooLarge, "the body is too large: %v", err)
	}
	decoder := json.NewDecoder(bytes.NewReader(body))
	decoder.DisallowUnknownFields()
	var wrong *json.UnmarshalTypeError
	if err := decoder.Decode(into); errors.As(err, &wrong) {
		return fault.New(fault.Invalid, "%s cannot be a JSON %.100s", wrong.Field, wrong.Value)
	} else if err != nil {
		return fault.New(fault.Invalid, "%.200s; /openapi.json lists the fields of this request", strings.TrimPrefix(err.Error(), "json: "))
	}
	return body.checkUnique()
}

// checkUnique refuses repeated fields at any depth. The value must fit a struct, which limits its
// depth and its names.
func (j JSON) checkUnique() error {
	if j.IsArray() {
		for item := range j.Items() {
			if err := item.checkUnique(); err != nil {
				return err
			}
		}
	} else if j.IsObject() {
		var seen Names
		for name, v := range j.Fields() {
			if err := cmp.Or(seen.Add(name), v.checkUnique()); err != nil {
				return err
			}
		}
	}
	return nil
}

// Names finds the repeated fields of one object of a request. The zero value is empty.
type Names struct {
	seen  [10][]byte // no such object has more fields
	count int
}

// Add returns an error if the object has had this name. It ignores case, as encoding/json does.
func (n *Names) Add(name []byte) error {
	if n.count == len(n.seen) || slices.ContainsFunc(n.seen[:n.count], func(old []byte) bool { return bytes.EqualFold(old, name) }) {
		return fault.New(fault.Invalid, "the field %.100q is repeated; send each field once", name)
	}
	n.seen[n.count] = name
	n.count++
	return nil
}
