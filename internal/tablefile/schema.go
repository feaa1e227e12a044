package tablefile

import (
	"encoding/json"
	"errors"
	"fmt"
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
	schemaValuesMax  = 5 * schemaTypesMax
	schemaDepthMax   = 32
	nameBytesMax     = 1024
	decimalDigitsMax = 38
	// fieldNameBytesMax is enough for a name of nameBytesMax that is escaped for Avro.
	fieldNameBytesMax = 4 * nameBytesMax
)

type kind int

const (
	kindFixed kind = iota // size bytes: also null, boolean, float and double
	kindNumber
	kindBytes
	kindString
	kindUnion
	kindRecord
	kindArray
)

// node is one use of a type.
type node struct {
	kind  kind
	size  int64
	cost  int64  // for each value, in addition to that of its kind
	path  string // see Edits
	parts []*node

	avroType         string // empty for a union
	name             string // of a record or fixed
	logical          string
	precision, scale int64
	// field and fieldID belong to the field of a record that has this type. The id is optional.
	field   string
	fieldID *int64
}

// canonical returns the type as JSON values. It has no references, namespaces, aliases or defaults,
// so there is only one way to read it.
func (n *node) canonical() any {
	parts := make([]any, len(n.parts))
	for i, part := range n.parts {
		parts[i] = part.canonical()
		if n.kind == kindRecord {
			field := map[string]any{"name": part.field, "type": parts[i]}
			if part.fieldID != nil {
				field["field-id"] = *part.fieldID
			}
			parts[i] = field
		}
	}
	if n.kind == kindUnion {
		return parts
	}
	t := map[string]any{"type": n.avroType}
	switch n.avroType {
	case "record":
		t["name"], t["fields"] = n.name, parts
	case "fixed":
		t["name"], t["size"] = n.name, n.size
	case "array":
		t["items"] = parts[0]
	}
	if n.logical != "" {
		t["logicalType"] = n.logical
	}
	if n.logical == "decimal" {
		t["precision"], t["scale"] = n.precision, n.scale
	}
	if len(t) == 1 {
		return n.avroType
	}
	return t
}

// schema is the schema of an Avro file. It never changes after parseSchema.
type schema struct {
	root *node
	// text is all that the library sees of the schema. It is written from root, and not copied from
	// the file, so the library decodes the same values that the walker has checked.
	text string
}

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
	if err == nil && max(len(text), len(s.text)) <= cachedSchemaBytesMax {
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
	// The decoded text is in no pool, and each object becomes a map of over 300 bytes.
	if strings.Count(text, "{") > schemaTypesMax || strings.Count(text, ",")+strings.Count(text, "[") > schemaValuesMax {
		return nil, fmt.Errorf("its Avro schema has more than %d types or %d values", schemaTypesMax, schemaValuesMax)
	}
	var tree any
	if json.Unmarshal([]byte(text), &tree) != nil {
		return nil, errSchema
	}
	c := compiler{named: map[string]map[string]any{}}
	root, err := c.compile(tree, nil, 0)
	if err != nil {
		return nil, err
	}
	canonical, err := json.Marshal(root.canonical())
	return &schema{root: root, text: string(canonical)}, err
}

// hasRecord reports whether the fields in path lead to a record, through nothing but records.
func (s *schema) hasRecord(path ...string) bool {
	n := s.root
	for _, name := range path {
		i := slices.IndexFunc(n.parts, func(part *node) bool { return part.field == name })
		if i < 0 {
			return false
		}
		n = n.parts[i]
	}
	return n.kind == kindRecord
}
