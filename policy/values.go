package policy

import (
	"encoding/base64"
	"math"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"cel.dev/cel-go/common/types"
	"cel.dev/cel-go/common/types/ref"
	"cel.dev/cel-go/common/types/traits"
	"cel.dev/cel-go/interpreter"

	"tidewater/internal/record"
	"tidewater/internal/topicconfig"
	"tidewater/schema/serde"
)

// celVariables are those of the rules for one record. Only what a rule reads is converted, and only
// once.
type celVariables struct {
	record       *record.Record
	decoder      *decoder
	key, headers ref.Val
}

// Parent implements interpreter.Activation.
func (v *celVariables) Parent() interpreter.Activation { return nil }

// ResolveName implements interpreter.Activation.
func (v *celVariables) ResolveName(name string) (any, bool) {
	switch name {
	case "value":
		return v.decoder.show(v.decoder.root), true
	case "key":
		if v.key == nil {
			v.key = showBytes(v.record.Key)
		}
		return v.key, true
	case "headers":
		if v.headers == nil {
			last := make(map[ref.Val]ref.Val, len(v.record.Headers))
			for _, h := range v.record.Headers {
				last[types.String(h.Key)] = showBytes(h.Value)
			}
			v.headers = types.NewRefValMap(types.DefaultTypeAdapter, last)
		}
		return v.headers, true
	}
	return nil, false
}

// showBytes returns null, a string if b is UTF-8, or bytes.
func showBytes(b []byte) ref.Val {
	switch {
	case b == nil:
		return types.NullValue
	case utf8.Valid(b):
		return types.String(b)
	}
	return types.Bytes(b)
}

// show returns a node as a value of CEL.
func (d *decoder) show(at int32) ref.Val {
	n := &d.nodes[at]
	if n.shown != nil {
		return n.shown
	}
	switch n.kind {
	case objectNode:
		o := &celObject{d: d, at: at}
		if n.shown = o; n.isRecord {
			n.shown = celRecord{o}
		}
	case listNode:
		items := make([]ref.Val, 0, n.number)
		for i := at + 1; i < n.end; i = d.nodes[i].end {
			items = append(items, d.show(i))
		}
		n.shown = &celList{types.NewRefValList(types.DefaultTypeAdapter, items), d, at}
	default:
		n.shown = n.scalar()
	}
	return n.shown
}

func (n *node) scalar() ref.Val {
	if t := n.connect; t != nil && t.base == "bytes" && (n.kind == stringNode || n.kind == escapedNode) {
		if b, err := base64.StdEncoding.DecodeString(n.unescaped()); err == nil && t.logical.Kind == serde.Decimal {
			return showDecimal(string(b), t.scale)
		} else if err == nil {
			return types.Bytes(b)
		}
	}
	switch n.kind {
	case boolNode:
		return types.Bool(n.number == 1)
	case intNode:
		return types.Int(n.number)
	case uintNode:
		return types.Uint(n.number)
	case doubleNode:
		return types.Double(math.Float64frombits(n.number))
	case numberNode:
		return showNumber(n.text)
	case decimalNode:
		return showDecimal(n.text, int(n.number))
	case stringNode:
		return types.String(n.text)
	case escapedNode:
		return types.String(unescape(n.text))
	case bytesNode:
		return types.Bytes(n.text)
	}
	return types.NullValue
}

// showNumber returns a JSON number as an int if it is written as one and fits, or as a double.
func showNumber(text string) ref.Val {
	whole := true
	for i := range len(text) {
		whole = whole && text[i] != '.' && text[i] <= '9'
	}
	if whole {
		if n, err := strconv.ParseInt(text, 10, 64); err == nil {
			return types.Int(n)
		}
	}
	f, _ := strconv.ParseFloat(text, 64) // infinite if it is out of range
	return types.Double(f)
}

// showDecimal returns an unscaled number in two's complement as the nearest double.
func showDecimal(unscaled string, scale int) ref.Val {
	const bytesMax = 64
	if len(unscaled) == 0 || len(unscaled) > bytesMax {
		return types.Bytes(unscaled)
	}
	f, _ := strconv.ParseFloat(serde.Unscaled([]byte(unscaled)).String()+"e"+strconv.Itoa(-scale), 64) // as above
	return types.Double(f)
}

// celList is a list whose comparisons are counted.
type celList struct {
	traits.Lister
	d  *decoder
	at int32
}

// celRecord is a record of Avro, or a struct of Connect. has() is false for a field that is null.
// cel-go asks a value about that only if it is no traits.Mapper, so the record lacks Find.
type celRecord struct{ mapWithoutFind }

// mapWithoutFind is always a *celObject.
type mapWithoutFind interface {
	ref.Val
	traits.Iterable
	traits.Sizer
}

// IsSet implements traits.FieldTester.
func (r celRecord) IsSet(key ref.Val) ref.Val {
	v, found := r.mapWithoutFind.(*celObject).Find(key)
	return types.Bool(found && v != types.NullValue)
}

// Get implements traits.Indexer.
func (r celRecord) Get(key ref.Val) ref.Val {
	if v, found := r.mapWithoutFind.(*celObject).Find(key); found {
		return v
	}
	return missingField(key)
}

// recordAsMap returns the map of a celRecord, and any other value as it is.
func recordAsMap(v ref.Val) ref.Val {
	if r, ok := v.(celRecord); ok {
		return r.mapWithoutFind
	}
	return v
}

// missingKey begins cel-go's error for a key that a map lacks.
const missingKey = "no such key: "

// missingField returns such an error. It quotes no more of the name than a rule can have.
func missingField(key ref.Val) ref.Val {
	name, _ := key.(types.String)
	return types.NewErr(missingKey+"%.*s", topicconfig.RuleBytesMax, string(name))
}

// celObject is a traits.Mapper. Most rules read a few fields, which needs no map.
type celObject struct {
	d      *decoder
	at     int32
	mapped traits.Mapper
}

func (o *celObject) whole() traits.Mapper {
	if o.mapped == nil {
		nodes := o.d.nodes
		fields := make(map[ref.Val]ref.Val, nodes[o.at].number)
		for i := o.at + 1; i < nodes[o.at].end; i = nodes[i].end {
			fields[types.String(nodes[i].name)] = o.d.show(i)
		}
		o.mapped = types.NewRefValMap(types.DefaultTypeAdapter, fields)
	}
	return o.mapped
}

// Find implements traits.Mapper.
func (o *celObject) Find(key ref.Val) (ref.Val, bool) {
	nodes := o.d.nodes
	name, ok := key.(types.String)
	if ok && o.d.isJSON {
		o.checkCase(string(name))
	}
	if !ok || o.mapped != nil || nodes[o.at].number > fewFields {
		return o.whole().Find(key)
	}
	if i := o.d.find(o.at, string(name)); i != noNode {
		return o.d.show(i), true
	}
	return nil, false
}

// checkCase notes if the object has a name that the rule selects in another case. Some readers of
// JSON would take that field, which the rule has not checked.
func (o *celObject) checkCase(name string) {
	d := o.d
	if !slices.Contains(d.selected, name) {
		return
	}
	for i := o.at + 1; i < d.nodes[o.at].end; i = d.nodes[i].end {
		if other := d.nodes[i].name; other != name && strings.EqualFold(other, name) {
			d.otherCase = true
		}
	}
}

func (o *celObject) Equal(other ref.Val) ref.Val                 { return equal(o, other) }
func (o *celObject) Type() ref.Type                              { return types.MapType }
func (o *celObject) Size() ref.Val                               { return types.Int(o.d.nodes[o.at].number) }
func (o *celObject) Value() any                                  { return o.whole().Value() }
func (o *celObject) Get(key ref.Val) ref.Val                     { return o.whole().Get(key) }
func (o *celObject) Contains(key ref.Val) ref.Val                { return o.whole().Contains(key) }
func (o *celObject) Iterator() traits.Iterator                   { return o.whole().Iterator() }
func (o *celObject) ConvertToType(t ref.Type) ref.Val            { return o.whole().ConvertToType(t) }
func (o *celObject) ConvertToNative(t reflect.Type) (any, error) { return o.whole().ConvertToNative(t) }
