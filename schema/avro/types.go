package avro

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/twmb/avro"

	"tidewater/internal/avroschema"
)

// Type is a type of a schema. References to named types are pointers, so types can form cycles.
type Type struct {
	// Kind is Avro's name: "record" (also for errors), "union", "long" and so on.
	Kind string
	// Name is the full name of a record, enum or fixed type, and Aliases are its other full names.
	Name    string
	Aliases []string
	// Logical is the attribute logicalType, and ConnectName the attribute connect.name.
	Logical, ConnectName string
	// Precision and Scale apply to decimals, and Size to fixed types.
	Precision, Scale, Size int
	// Empty says that its values take no bytes.
	Empty bool

	// NonEmptyFields are the Fields whose types are not Empty. Thousands of the others would cost a
	// reader time, and a producer nothing.
	Fields, NonEmptyFields []*Field
	Symbols                []string
	Element                *Type // of arrays and maps
	Branches               []*Type

	// shortAliases are the aliases that were written without a namespace. They match in any namespace.
	shortAliases   []string
	hasEnumDefault bool
}

// BranchName returns the name of the type in a union.
func (n *Type) BranchName() string { return cmp.Or(n.Name, n.Kind) }

// MemoryBytes estimates the memory of a result of ParseType, without the strings that are in the
// text of the schema.
func (n *Type) MemoryBytes() int {
	const typeBytes, fieldBytes, stringBytes = 320, 112, 32
	total, seen := 0, map[*Type]bool{nil: true}
	for queue := []*Type{n}; len(queue) > 0; queue = queue[1:] {
		t := queue[0]
		if seen[t] {
			continue
		}
		seen[t] = true
		total += typeBytes + len(t.Name) + stringBytes*(len(t.Symbols)+len(t.Branches))
		for _, alias := range t.Aliases {
			total += 2*stringBytes + len(alias)
		}
		for _, f := range t.Fields {
			total += fieldBytes + len(f.Default) + stringBytes*len(f.Aliases)
			queue = append(queue, f.Type)
		}
		queue = append(append(queue, t.Element), t.Branches...)
	}
	return total
}

// Field is a field of a record.
type Field struct {
	Name    string
	Aliases []string
	Type    *Type
	// Default is the default as JSON, or empty. Only ParseType sets it.
	Default string
	// DefaultsToValue says that it has a default other than null.
	DefaultsToValue bool

	hasDefault bool
	// fallback is the default as JSON: string, bool, nil, []any, map[string]any, int64, float64 or
	// json.Number.
	fallback any
}

// typesOf returns the types of a schema that package avroschema has parsed, the root first, and all
// its records.
func typesOf(schema *avro.Schema) (root *Type, records []*Type, err error) {
	b := typeBuilder{named: map[string]*Type{}}
	b.build(schema.Root(), "", &root)
	for _, r := range b.references {
		if *r.to = b.find(r.name, r.space); *r.to == nil {
			return nil, nil, fmt.Errorf("unknown type %.200q", r.name)
		}
	}
	visited := map[*Type]bool{}
	for _, r := range b.records {
		r.markEmpty(visited)
	}
	return root, b.records, nil
}

// markEmpty sets Empty and NonEmptyFields of a record, after those of the records in its fields. A
// record that contains itself is not Empty.
func (n *Type) markEmpty(visited map[*Type]bool) {
	if n.Kind != "record" || visited[n] {
		return
	}
	visited[n] = true
	for _, f := range n.Fields {
		if f.Type.markEmpty(visited); !f.Type.Empty {
			n.NonEmptyFields = append(n.NonEmptyFields, f)
		}
	}
	n.Empty = len(n.NonEmptyFields) == 0
}

type typeBuilder struct {
	named      map[string]*Type
	records    []*Type
	references []reference
}

// reference is the place of a type that is defined elsewhere, maybe further down.
type reference struct {
	name, space string
	to          **Type
}

func (b *typeBuilder) find(name, space string) *Type {
	if !strings.Contains(name, ".") && b.named[space+"."+name] != nil {
		return b.named[space+"."+name]
	}
	return b.named[strings.TrimPrefix(name, ".")]
}

// build stores the type of n, which is in namespace space, in *to.
func (b *typeBuilder) build(n *avro.SchemaNode, space string, to **Type) {
	out := &Type{Kind: n.Type, Logical: n.LogicalType, Precision: n.Precision, Scale: n.Scale,
		Size: n.Size, Symbols: n.Symbols, hasEnumDefault: n.HasEnumDefault, Empty: n.Type == "null" || n.Type == "fixed" && n.Size == 0}
	out.ConnectName, _ = n.Props["connect.name"].(string)
	if text, ok := n.Props[avroschema.ScaleProperty].(string); ok {
		scale, _ := strconv.ParseInt(text, 10, 16)
		out.Scale = int(scale)
	}
	// Readers hash both names for each value. No name that they know is this long.
	const logicalBytesMax = 1024
	out.Logical = out.Logical[:min(len(out.Logical), logicalBytesMax)]
	out.ConnectName = out.ConnectName[:min(len(out.ConnectName), logicalBytesMax)]
	switch n.Type {
	case "record", "error", "enum", "fixed":
		out.Name, space = n.Name, n.Namespace
		if i := strings.LastIndexByte(n.Name, '.'); i >= 0 {
			out.Name, space = strings.TrimPrefix(n.Name, "."), n.Name[:i]
		} else if space != "" {
			out.Name = space + "." + n.Name
		}
		out.alias(n.Aliases, space)
		b.named[out.Name] = out
	case "array":
		b.build(n.Items, space, &out.Element)
	case "map":
		b.build(n.Values, space, &out.Element)
	case "union":
		out.Branches = make([]*Type, len(n.Branches))
		for i := range n.Branches {
			b.build(&n.Branches[i], space, &out.Branches[i])
		}
	case "null", "boolean", "int", "long", "float", "double", "bytes", "string":
	default:
		b.references = append(b.references, reference{n.Type, space, to})
		return
	}
	*to = out
	if n.Type != "record" && n.Type != "error" {
		return
	}
	out.Kind = "record"
	b.records = append(b.records, out)
	for i := range n.Fields {
		f := &n.Fields[i]
		one := &Field{Name: f.Name, Aliases: f.Aliases}
		one.fallback, one.hasDefault = f.Props[avroschema.DefaultProperty]
		one.DefaultsToValue = one.fallback != nil
		if !one.hasDefault && len(f.Type.Branches) > 1 {
			one.hasDefault = f.Type.Branches[0].Type == "null" // same as the Avro library
		}
		b.build(&f.Type, space, &one.Type)
		out.Fields = append(out.Fields, one)
	}
}

// alias adds other names of a type whose namespace is space.
func (n *Type) alias(names []string, space string) {
	for _, a := range names {
		switch strings.LastIndexByte(a, '.') {
		case -1:
			n.shortAliases = append(n.shortAliases, a)
			if space != "" {
				a = space + "." + a
			}
		case 0:
			a = a[1:]
		}
		n.Aliases = append(n.Aliases, a)
	}
}
