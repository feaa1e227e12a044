package sql

import (
	"bytes"
	"math"
	"regexp"
	"strconv"
	"strings"

	ice "github.com/apache/iceberg-go"

	"tidewater/iceberg/columns"
	"tidewater/schema/serde"
)

// extract is DuckDB's function for a part of a JSON text. It reaches the fields that are only in
// columns.ColumnOverflow.
const extract = "json_extract_string"

// jsonStep is a step of a path in JSON: the name of a member, or the index of an element.
type jsonStep struct {
	name  string
	index int // -1 for a member
}

var jsonStepPattern = regexp.MustCompile(`^(?:\.([^.\["*]+)|\."([^"\\]+)"|\[(\d{1,9})\])`)

// parseSteps returns nil unless the text is a path with at least one step.
func parseSteps(text string) (steps []jsonStep) {
	text, ok := strings.CutPrefix(text, "$")
	for ok && text != "" {
		match := jsonStepPattern.FindStringSubmatch(text)
		if match == nil {
			return nil
		}
		index, err := strconv.Atoi(match[3])
		if err != nil {
			index = -1
		}
		steps, text = append(steps, jsonStep{match[1] + match[2], index}), text[len(match[0]):]
	}
	return steps
}

// steps returns the path that an argument names: an index, a name, or a path that begins with $.
func (c *call) steps(i int) []jsonStep {
	v := c.fixed(i)
	c.spend(c.span, len(v.bytes)/2)
	text := string(v.bytes)
	switch steps := parseSteps(text); {
	case c.args[i].kind == columns.Int && v.int() >= 0:
		return []jsonStep{{index: int(v.int())}}
	case c.args[i].kind != columns.String:
	case steps != nil || text == "$":
		return steps
	case text != "" && !strings.ContainsAny(text[:1], "$/*") && !strings.ContainsAny(text, `"\`):
		return []jsonStep{{text, -1}}
	}
	panic(c.args[i].errorf(`Write a path of names and indexes, such as '$.items[0]."unit price"'.`))
}

func (c *call) json() *expr {
	switch c.name {
	case "->>", extract:
		if c.takes(anyType, anyType).args[0].isNested() {
			return c.extractTyped()
		}
		return c.atPath(textType, func(r *row, part []byte) value { return textType.fromJSON(r, r.minify(part)) })
	case "->", "json_extract":
		return c.atPath(jsonType, func(r *row, part []byte) value { return bytesValue(r.minify(part)) })
	case "json_array_length":
		return c.optional(1, textType, textValue("$")).atPath(longType, func(r *row, part []byte) value { return exactValue(countParts(r.items(part))) })
	}
	return nil
}

// atPath binds a function of the part of a JSON text at a path. Without that part, it is NULL.
func (c *call) atPath(t valueType, fn func(r *row, part []byte) value) *expr {
	steps := c.takes(textType, anyType).steps(1)
	return c.strict(t, func(r *row, a []value) value {
		if in := (serde.Reader{Data: a[0].bytes}); !in.Skip(0) || !in.JSONEnd() {
			return r.fail("The text '%.60s' is not JSON. Leave out such rows with WHERE or CASE.", a[0].bytes)
		}
		part := bytes.TrimSpace(a[0].bytes)
		for _, step := range steps {
			if step.index < 0 {
				part = r.member(part, step.name)
			} else {
				part = nth(r.items(part), int64(step.index)+1)
			}
		}
		if part == nil {
			return value{}
		}
		return fn(r, part)
	})
}

// extractTyped binds ->> on a struct, a list or a map, for people who think of these as JSON.
func (c *call) extractTyped() *expr {
	e := c.args[0]
	for _, step := range c.steps(1) {
		if c.require(e.isNested()); step.index >= 0 {
			e = c.invoke(c.span, "array_extract", e, c.constant(c.span, longType, exactValue(int64(step.index)+1)))
			continue
		}
		if t, ok := e.whole.(*ice.StructType); ok {
			if f, found := findField(t, step.name); found && f.Name != step.name {
				c.args[1].reject("Case matters in a path of JSON. Write %s.", f.Name)
			}
		}
		e = c.field(c.span, e, step.name)
	}
	if e.kind == columns.Double {
		c.args = []*expr{e}
		return c.strict(textType, func(r *row, a []value) value { return textValue(r.jsonFloat(a[0].float)) })
	}
	c.require(e.kind == columns.String || e.isInteger() || e.kind == columns.Bool)
	return c.cast(e, textType)
}

// minify spells valid JSON as DuckDB does: without spaces, and with one form of each value.
func (r *row) minify(text []byte) []byte {
	in, out := serde.Reader{Data: text}, jsonText{bytesMax: r.texts.bytesMax}
	for first := in.Peek(); first != 0 && r.fits(len(out.bytes)) && !r.cancelled.Load(); first = in.Peek() {
		switch from := in.At; first {
		case '"':
			s, _ := in.Text()
			out.quote(string(s))
		case '{', '}', '[', ']', ',', ':':
			out.bytes, in.At = append(out.bytes, first), from+1
		default:
			in.SkipUnquoted(first)
			word := string(text[from:in.At])
			if word == "-0" {
				word = "0"
			} else if first <= '9' && strings.ContainsAny(word, ".eE") {
				f, _ := strconv.ParseFloat(word, 64) // an overflow returns infinity
				word = r.jsonFloat(f)
			}
			out.add(word)
		}
	}
	r.fits(len(out.bytes))
	return out.bytes
}

func (r *row) jsonFloat(f float64) string {
	switch size := math.Abs(f); {
	case !isFinite(f):
		r.fail("JSON has no number %v.", f)
	case size != 0 && (size < 1e-6 || size >= 1e21):
		return strings.Replace(strings.Replace(strconv.FormatFloat(f, 'e', -1, 64), "e+", "e", 1), "e-0", "e-", 1)
	case f == math.Trunc(f):
		return strconv.FormatFloat(f, 'f', -1, 64) + ".0"
	}
	return strconv.FormatFloat(f, 'f', -1, 64)
}

// overflowAdvice says how to reach a field without a column, if the table can have such fields.
func (p *plan) overflowAdvice(names []string) string {
	if _, ok := p.schema.FindFieldByName(columns.ColumnOverflow); !ok {
		return ""
	}
	return " For a field that has no column, write " + extract + "(" + columns.ColumnOverflow + ", '$." + strings.Join(names, ".") + "')."
}
