package tablefile

import (
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	lru "github.com/hashicorp/golang-lru/v2"
)

// Limits of the schema in an Avro file's header. That of a manifest has 4 kB, 70 types and 6
// levels, and a little more for each partition field.
const (
	schemaBytesMax = 256 << 10
	// schemaTypesMax counts a named type at each of its uses. So it also refuses recursive types.
	schemaTypesMax   = 5000
	schemaDepthMax   = 32
	nameBytesMax     = 1024
	decimalDigitsMax = 38
)

type kind int

const (
	kindFixed kind = iota // size bytes: also null, boolean, float and double
	kindNumber
	kindBytes
	kindString
	kindUnion
	kindRecord
	kindArray // also a map, whose items have two parts
)

// node is one use of a type.
type node struct {
	kind  kind
	size  int64
	cost  int64  // for each value, in addition to that of its kind
	path  string // see Edits
	parts []*node
}

// setPartitionCost marks the type of a partition value, and all types inside it.
func (n *node) setPartitionCost() {
	if n.kind == kindRecord || n.kind == kindArray {
		n.cost = nestedPartitionCost
	} else if n.kind != kindUnion {
		n.cost = partitionCost
	}
	for _, part := range n.parts {
		part.setPartitionCost()
	}
}

// schema is the schema of an Avro file. It never changes after parseSchema.
type schema struct {
	root *node
	// text is the JSON, with nothing but the attributes in keptAttributes. tree is the same, decoded.
	text  string
	tree  any
	named map[string]map[string]any // types by their name without a namespace
	types int
}

// keptAttributes are all that a reader of manifests needs. Defaults are not among them: the library
// expands those of nested records, which multiplies their size at each level.
var keptAttributes = []string{"type", "name", "namespace", "fields", "items", "values", "size", "symbols",
	"logicalType", "precision", "scale", "adjust-to-utc", "field-id", "element-id", "key-id", "value-id"}

var errSchema = errors.New("its header has no valid Avro schema")

// Most files have one of a few schemas, and parsing it takes longer than checking a small file. So
// the process keeps cachedSchemas of them, each from up to cachedSchemaBytesMax bytes of text.
const cachedSchemas, cachedSchemaBytesMax = 32, 8 << 10

// parsedSchemas has schemas by the text in a file's header. New fails only for a size below 1.
var parsedSchemas, _ = lru.New[string, *schema](cachedSchemas)

// cachedSchema is parseSchema with a cache.
func cachedSchema(text string) (*schema, error) {
	if s, ok := parsedSchemas.Get(text); ok {
		return s, nil
	}
	s, err := parseSchema(text)
	if err == nil && len(text) <= cachedSchemaBytesMax {
		parsedSchemas.Add(text, s)
	}
	return s, err
}

// OpenedSchema returns the text that an Avro schema has in the result of Budget.Open. The error
// wraps ErrRefused.
func OpenedSchema(text string) (string, error) {
	s, err := cachedSchema(text)
	if err != nil {
		return "", refused(err)
	}
	return s.text, nil
}

func parseSchema(text string) (*schema, error) {
	if len(text) > schemaBytesMax {
		return nil, fmt.Errorf("its Avro schema has %d bytes, and %d are the limit", len(text), schemaBytesMax)
	}
	s := &schema{named: map[string]map[string]any{}}
	if json.Unmarshal([]byte(text), &s.tree) != nil {
		return nil, errSchema
	}
	if err := s.define(s.tree); err != nil {
		return nil, err
	}
	var err error
	if s.root, err = s.compile(s.tree, nil, 0); err != nil {
		return nil, err
	}
	kept, err := json.Marshal(s.tree)
	s.text = string(kept)
	return s, err
}

func shortName(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }

// define removes the attributes that are not kept, and collects the named types.
func (s *schema) define(tree any) error {
	var inner []any
	switch t := tree.(type) {
	case []any:
		inner = t
	case map[string]any:
		maps.DeleteFunc(t, func(key string, _ any) bool { return !slices.Contains(keptAttributes, key) })
		name, _ := t["name"].(string)
		if space, _ := t["namespace"].(string); len(space)+len(name) > nameBytesMax {
			return fmt.Errorf("its Avro schema has a name of more than %d bytes", nameBytesMax)
		}
		// Iceberg has no such type. Each value has its own scale, so six bytes can decode to 27 kB.
		if t["logicalType"] == "big-decimal" {
			return errors.New("its Avro schema has the type big-decimal: use decimal")
		}
		// The library computes ten to the power of a decimal's scale.
		for _, key := range []string{"precision", "scale"} {
			if digits, _ := t[key].(float64); digits < 0 || digits > decimalDigitsMax {
				return fmt.Errorf("its Avro schema has a decimal of more than %d digits", decimalDigitsMax)
			}
		}
		if t["type"] == "record" || t["type"] == "fixed" || t["type"] == "enum" {
			// With two types of one name, the library might use another one than was checked here.
			name = shortName(name)
			// "error" is Avro's other word for a record.
			if name == "" || name == "error" || s.named[name] != nil || primitives[name] != nil {
				return fmt.Errorf("its Avro schema has a type with the name %.100q, which is empty or taken", name)
			}
			s.named[name] = t
		}
		inner = []any{t["type"], t["items"], t["values"]}
		fields, _ := t["fields"].([]any)
		for _, f := range fields {
			// The library would take a field with the attributes of a type for that type.
			f, _ := f.(map[string]any)
			maps.DeleteFunc(f, func(key string, _ any) bool { return key != "name" && key != "type" && key != "field-id" })
			inner = append(inner, f["type"])
		}
	}
	for _, one := range inner {
		if err := s.define(one); err != nil {
			return err
		}
	}
	return nil
}

var primitives = map[string]*node{
	"null": {kind: kindFixed}, "boolean": {kind: kindFixed, size: 1}, "float": {kind: kindFixed, size: 4}, "double": {kind: kindFixed, size: 8},
	"int": {kind: kindNumber}, "long": {kind: kindNumber}, "bytes": {kind: kindBytes}, "string": {kind: kindString},
}

// compile returns the node of a type, which the fields in path lead to.
func (s *schema) compile(tree any, path []string, depth int) (*node, error) {
	if s.types++; s.types > schemaTypesMax || depth > schemaDepthMax {
		return nil, fmt.Errorf("its Avro schema has more than %d types or %d levels", schemaTypesMax, schemaDepthMax)
	}
	switch t := tree.(type) {
	case string:
		if p := primitives[t]; p != nil {
			n := *p
			if len(path) <= 2 {
				n.path = strings.Join(path, ".")
			}
			return &n, nil
		}
		if named := s.named[shortName(t)]; named != nil {
			return s.compile(named, path, depth+1)
		}
	case []any:
		if len(t) > 0 {
			return s.compileAll(kindUnion, t, path, depth)
		}
	case map[string]any:
		return s.compileComplex(t, path, depth)
	}
	return nil, errSchema
}

func (s *schema) compileAll(k kind, types []any, path []string, depth int) (*node, error) {
	n := &node{kind: k}
	for _, one := range types {
		part, err := s.compile(one, path, depth+1)
		if err != nil {
			return nil, err
		}
		n.parts = append(n.parts, part)
	}
	return n, nil
}

func (s *schema) compileComplex(t map[string]any, path []string, depth int) (*node, error) {
	switch t["type"] {
	case "record":
		n := &node{kind: kindRecord}
		fields, _ := t["fields"].([]any)
		for _, f := range fields {
			f, _ := f.(map[string]any)
			name, _ := f["name"].(string)
			part, err := s.compile(f["type"], append(path, name), depth+1)
			if err != nil {
				return nil, err
			}
			if len(path) == 2 && path[0] == "data_file" && path[1] == "partition" {
				part.setPartitionCost()
			}
			n.parts = append(n.parts, part)
		}
		return n, nil
	case "enum":
		return &node{kind: kindNumber}, nil
	case "fixed":
		size, _ := t["size"].(float64)
		if size < 0 || size > entryCostMax {
			return nil, errSchema
		}
		return &node{kind: kindFixed, size: int64(size)}, nil
	case "array":
		n, err := s.compileAll(kindArray, []any{t["items"]}, append(path, "[]"), depth)
		if err == nil && len(path) <= 2 {
			n.path = strings.Join(path, ".")
		}
		return n, err
	case "map":
		return s.compileAll(kindArray, []any{"string", t["values"]}, append(path, "[]"), depth)
	}
	return s.compile(t["type"], path, depth+1) // a primitive with attributes
}

// hasRecord reports whether the fields in path lead to a record, through records that are all
// defined in place.
func (s *schema) hasRecord(path ...string) bool {
	t, _ := s.tree.(map[string]any)
	for _, name := range path {
		fields, _ := t["fields"].([]any)
		i := slices.IndexFunc(fields, func(f any) bool { m, _ := f.(map[string]any); return m["name"] == name })
		if i < 0 || t["type"] != "record" {
			return false
		}
		field, _ := fields[i].(map[string]any)
		t, _ = field["type"].(map[string]any)
	}
	return t["type"] == "record"
}
