package columns

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/avro"

	"tidewater/internal/avroschema"
)

// CompileAvro compiles an Avro schema. references are the texts of all schemas that it needs.
// Default values of fields are ignored. Errors name the place in the schema, and what to do.
func CompileAvro(text string, references []string) (*Compiled, error) {
	return compileAvroTypes(text, references, false)
}

// CompileConnectAvro is like CompileAvro, but the logical types of Kafka Connect and Debezium
// become dates, times, timestamps, uuids and numbers.
func CompileConnectAvro(text string, references []string) (*Compiled, error) {
	return compileAvroTypes(text, references, true)
}

func compileAvroTypes(text string, references []string, connect bool) (*Compiled, error) {
	size := len(text)
	for _, r := range references {
		size += len(r)
	}
	if size > textBytesMax {
		return nil, fmt.Errorf("the Avro schema has %d bytes, the limit is %d", size, textBytesMax)
	}
	sources := make([]avroschema.Source, len(references))
	for i, r := range references {
		sources[i] = avroschema.Source{Name: strconv.Itoa(i + 1), Text: r}
	}
	parsed, err := avroschema.Parse(text, sources)
	if err != nil {
		return nil, fmt.Errorf("the Avro schema cannot be read: %w", err)
	}
	root := parsed.Root()
	c := avroCompiler{named: map[string]*avro.SchemaNode{}, connect: connect}
	l, err := c.layout(root, "", nil)
	if err != nil {
		return nil, err
	}
	// Kafka Connect writes a union of null and a record for rows that may be deleted, and topics of
	// several types have a union of their records.
	if root.Type != "record" && (root.Type != "union" || l.column == nil || l.column.Kind != Struct) {
		return nil, fmt.Errorf("the Avro schema is of type %s, and only a record or a union of records has columns: "+
			"use mode key_value, or put the value into a record", root.Type)
	}
	l.nullable = false // AppendValue makes a row of a null value
	return l.compiled(c.parts)
}

// partsMax limits Compiled.Parts. A field that may be null counts as three parts.
const partsMax = 4 * columnsMax

type avroCompiler struct {
	named map[string]*avro.SchemaNode // by full name
	open  []openRecord                // records that enclose the current place
	text  bool                        // compiling something that has no columns of its own
	parts int
	// connect turns on connectLayout.
	connect bool
}

type openRecord struct {
	node   *avro.SchemaNode
	layout *layout
}

const avroSchema = "Avro schema"

func refuseAvro(path []string, problem, remedy string) error {
	return refuseAt(avroSchema, path, problem, remedy)
}

// fullName returns the full name under which n is defined, and its namespace.
func fullName(n *avro.SchemaNode) (name, space string) {
	if i := strings.LastIndexByte(n.Name, '.'); i >= 0 {
		return n.Name, n.Name[:i]
	}
	if n.Namespace != "" {
		return n.Namespace + "." + n.Name, n.Namespace
	}
	return n.Name, ""
}

// layout compiles n, which is at path, in the namespace space.
func (c *avroCompiler) layout(n *avro.SchemaNode, space string, path []string) (*layout, error) {
	if c.parts++; c.parts > partsMax {
		return nil, refuseAvro(path, fmt.Sprintf("more than %d types, each counted as often as it is used", partsMax), "split the topic")
	}
	if n.Name != "" {
		name, _ := fullName(n)
		c.named[name] = n
	}
	if l := connectLayout(n); l != nil && c.connect && len(path) > 0 {
		return l, nil
	}
	if l := primitiveLayout(n); l != nil {
		return l, nil
	}
	switch n.Type {
	case "bytes", "fixed":
		return opaqueLayout(n), nil
	case "enum":
		return &layout{wire: wireEnum, column: &Type{Kind: String}, symbols: n.Symbols}, nil
	case "array", "map", "record", "error":
		if len(path) > depthMax && !c.text {
			c.text = true
			defer func() { c.text = false }()
			inner, err := c.layout(n, space, path)
			return &layout{wire: wireText, column: &Type{Kind: String}, inner: inner}, err
		}
		if n.Type == "array" || n.Type == "map" {
			return c.elements(n, space, path)
		}
		return c.record(n, path)
	case "union":
		return c.union(n, space, path)
	}
	to := c.named[space+"."+n.Type]
	if to == nil {
		to = c.named[strings.TrimPrefix(n.Type, ".")]
	}
	if to == nil {
		return nil, refuseAvro(path, "type "+n.Type+" is not known", "define it, or add the schema that does to the references")
	}
	c.parts--
	return c.layout(to, space, path)
}

// primitiveLayout returns nil for anything except bytes and Avro's primitive types. Unknown logical
// types are ignored, as Avro requires.
func primitiveLayout(n *avro.SchemaNode) *layout {
	logical := func(w wire, kinds map[string]Kind, plain Kind) *layout {
		kind, ok := kinds[n.LogicalType]
		if !ok {
			return &layout{wire: w, column: &Type{Kind: plain}}
		}
		l := &layout{wire: w, column: &Type{Kind: kind}}
		switch {
		case strings.HasSuffix(n.LogicalType, "-millis"):
			l.micros = millisToMicros
		case strings.HasSuffix(n.LogicalType, "-nanos"):
			l.micros = nanosToMicros
		}
		return l
	}
	switch n.Type {
	case "null":
		return &layout{wire: wireNull, nothing: true}
	case "boolean":
		return &layout{wire: wireBool, column: &Type{Kind: Bool}}
	case "int":
		return logical(wireInt, map[string]Kind{"date": Date, "time-millis": Time}, Int)
	case "long":
		return logical(wireLong, map[string]Kind{"time-micros": Time, "timestamp-millis": Timestamp,
			"timestamp-micros": Timestamp, "timestamp-nanos": Timestamp,
			"local-timestamp-millis": LocalTimestamp, "local-timestamp-micros": LocalTimestamp, "local-timestamp-nanos": LocalTimestamp}, Long)
	case "float":
		return &layout{wire: wireFloat, column: &Type{Kind: Float}}
	case "double":
		return &layout{wire: wireDouble, column: &Type{Kind: Double}}
	case "string":
		return logical(wireBytes, map[string]Kind{"uuid": UUID}, String)
	}
	return nil
}

// decimalDigitsMax is Iceberg's limit for the digits of a decimal.
const decimalDigitsMax = 38

func opaqueLayout(n *avro.SchemaNode) *layout {
	l := &layout{wire: wireBytes, column: &Type{Kind: Binary}}
	if n.Type == "fixed" {
		if n.Size == 0 {
			return &layout{wire: wireFixed, nothing: true}
		}
		l = &layout{wire: wireFixed, size: n.Size, column: &Type{Kind: Fixed, Size: n.Size}}
	}
	switch {
	case n.LogicalType == "decimal" && n.Precision > 0 && n.Scale <= decimalDigitsMax:
		// Kafka Connect writes a precision of 64 for decimals whose precision it does not know.
		l.column = &Type{Kind: Decimal, Precision: min(n.Precision, decimalDigitsMax), Scale: n.Scale}
	case n.LogicalType == "uuid" && n.Size == 16:
		l.column = &Type{Kind: UUID}
	}
	return l
}

func (c *avroCompiler) elements(n *avro.SchemaNode, space string, path []string) (*layout, error) {
	of, l, column := n.Items, &layout{wire: wireArray}, &Type{Kind: List}
	if n.Type == "map" {
		of, l, column = n.Values, &layout{wire: wireMap}, &Type{Kind: Map}
	}
	elem, err := c.layout(of, space, append(path[:len(path):len(path)], "[]"))
	if err != nil {
		return nil, err
	}
	if l.parts = []*layout{elem}; elem.column != nil {
		column.Elem, column.ElemNullable, l.column = elem.column, elem.nullable, column
	}
	return l, nil
}

func (c *avroCompiler) record(n *avro.SchemaNode, path []string) (*layout, error) {
	if i := slices.IndexFunc(c.open, func(o openRecord) bool { return o.node == n }); i >= 0 {
		return &layout{wire: wireText, column: &Type{Kind: String}, inner: c.open[i].layout}, nil
	}
	l := &layout{wire: wireRecord, nothing: true}
	c.open = append(c.open, openRecord{n, l})
	defer func() { c.open = c.open[:len(c.open)-1] }()
	_, space := fullName(n)
	for i := range n.Fields {
		f := &n.Fields[i]
		part, err := c.layout(&f.Type, space, append(path[:len(path):len(path)], f.Name))
		if err != nil {
			return nil, err
		}
		if part.nothing {
			continue // thousands of these would take no bytes, but time
		}
		l.nothing = false
		l.parts, l.names = append(l.parts, part), append(l.names, f.Name)
	}
	l.fields()
	return l, nil
}

// union compiles a union of null and T to T that may be null. It compiles several types to a struct
// with a field for each, of which all but one are null. The fields have the names of the types, so
// that they stay the same if the union gets another type.
func (c *avroCompiler) union(n *avro.SchemaNode, space string, path []string) (*layout, error) {
	l := &layout{wire: wireUnion}
	var types []*layout
	names := c.branchNames(n, space)
	for i := range n.Branches {
		b, name := &n.Branches[i], names[i]
		part, err := c.layout(b, space, append(path[:len(path):len(path)], name))
		if err != nil {
			return nil, err
		}
		if part.wire == wireNull {
			l.nullable = true
		} else {
			types = append(types, part)
		}
		l.parts, l.names = append(l.parts, part), append(l.names, name)
	}
	if len(types) == 1 {
		l.column, l.names = types[0].column, nil
		return l, nil
	}
	l.fields()
	return l, nil
}

// branchNames returns the names for the types of a union: long, string, or a record's own name. If
// several have the same name in different namespaces, they get their full names, such as
// v1_Created.
func (c *avroCompiler) branchNames(union *avro.SchemaNode, space string) []string {
	full := make([]string, len(union.Branches))
	times := map[string]int{}
	short := func(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }
	for i := range union.Branches {
		b := &union.Branches[i]
		if full[i] = b.Type; b.Name != "" {
			full[i], _ = fullName(b)
		} else if c.named[space+"."+b.Type] != nil {
			full[i] = space + "." + b.Type
		}
		times[short(full[i])]++
	}
	for i, name := range full {
		if full[i] = short(name); times[full[i]] > 1 {
			full[i] = strings.ReplaceAll(name, ".", "_")
		}
	}
	return full
}
