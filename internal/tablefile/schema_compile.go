package tablefile

import (
	"fmt"
	"math"
	"slices"
	"strings"
)

var primitives = map[string]*node{
	"null": {kind: kindFixed}, "boolean": {kind: kindFixed, size: 1}, "float": {kind: kindFixed, size: 4}, "double": {kind: kindFixed, size: 8},
	"int": {kind: kindNumber}, "long": {kind: kindNumber}, "bytes": {kind: kindBytes}, "string": {kind: kindString},
}

// timeTypes are the logical types of ints and longs.
var timeTypes = []string{"date", "time-millis", "time-micros", "timestamp-millis", "timestamp-micros", "timestamp-nanos",
	"local-timestamp-millis", "local-timestamp-micros", "local-timestamp-nanos"}

// compiler makes nodes of a decoded schema. It accepts only the part of Avro that manifests use.
type compiler struct {
	named            map[string]map[string]any // types by their name without a namespace
	types, nameBytes int
	references       int // how many lead to the present type
}

func errShape(what string) error {
	return fmt.Errorf("its Avro schema has %s: write manifests as Iceberg's specification says", what)
}

func shortName(name string) string { return name[strings.LastIndexByte(name, '.')+1:] }

// wholeNumber returns a JSON value that is a whole number from 0 to most.
func wholeNumber(value any, most float64) (_ int64, ok bool) {
	f, ok := value.(float64)
	return int64(f), ok && f >= 0 && f <= most && f == math.Trunc(f)
}

// compile returns a new node for a type, which the fields in path lead to.
func (c *compiler) compile(tree any, path []string, depth int) (*node, error) {
	if c.types++; c.types > schemaTypesMax || depth > schemaDepthMax {
		return nil, fmt.Errorf("its Avro schema has more than %d types or %d levels", schemaTypesMax, schemaDepthMax)
	}
	switch t := tree.(type) {
	case string:
		if primitives[t] != nil {
			return c.object(map[string]any{"type": t}, path, depth)
		}
		return c.reference(t, path, depth)
	case []any:
		return c.union(t, path, depth)
	case map[string]any:
		return c.object(t, path, depth)
	}
	return nil, errSchema
}

// reference compiles an earlier definition again.
func (c *compiler) reference(name string, path []string, depth int) (*node, error) {
	if len(name) > nameBytesMax || c.named[shortName(name)] == nil {
		return nil, errShape(fmt.Sprintf("the unknown type %.100q", name))
	}
	c.references++
	n, err := c.compile(c.named[shortName(name)], path, depth+1)
	c.references--
	return n, err
}

func (c *compiler) union(branches []any, path []string, depth int) (*node, error) {
	n, values := &node{kind: kindUnion}, 0
	for _, one := range branches {
		part, err := c.compile(one, path, depth+1)
		if err != nil {
			return nil, err
		}
		if part.kind == kindUnion {
			return nil, errSchema
		}
		if part.avroType != "null" {
			values++
		}
		n.parts = append(n.parts, part)
	}
	if len(branches) == 0 || len(branches) > 2 || values > 1 {
		return nil, errShape("a union that is not an optional value")
	}
	return n, nil
}

func (c *compiler) object(t map[string]any, path []string, depth int) (n *node, err error) {
	avroType, _ := t["type"].(string)
	switch avroType {
	case "record":
		n, err = c.record(t, path, depth)
	case "array":
		n, err = c.array(t, path, depth)
	case "fixed":
		n, err = c.fixed(t)
	case "enum", "map": // Iceberg writes a map with int keys as an array
		err = errShape("the type " + avroType)
	default:
		if primitives[avroType] == nil {
			return c.reference(avroType, path, depth)
		}
		n = new(*primitives[avroType])
	}
	if err != nil {
		return nil, err
	}
	n.avroType = avroType
	if len(path) <= 2 {
		n.path = strings.Join(path, ".")
	} else if path[0] == "data_file" && path[1] == "partition" {
		if n.kind == kindRecord || n.kind == kindArray {
			return nil, errShape("a partition value that is not primitive")
		}
		n.cost = partitionCost
	}
	return n, n.setLogical(t)
}

func (c *compiler) record(t map[string]any, path []string, depth int) (*node, error) {
	typeName, err := c.define(t)
	if err != nil {
		return nil, err
	}
	fields, ok := t["fields"].([]any)
	if !ok {
		return nil, errSchema
	}
	n, taken := &node{kind: kindRecord, name: typeName}, map[string]bool{"": true}
	for _, f := range fields {
		f, _ := f.(map[string]any)
		name, _ := f["name"].(string)
		if err := c.countName(name, fieldNameBytesMax); err != nil {
			return nil, err
		}
		if taken[name] {
			return nil, errShape(fmt.Sprintf("a field with the name %.100q, which is empty or taken", name))
		}
		part, err := c.compile(f["type"], append(path, name), depth+1)
		if err != nil {
			return nil, err
		}
		if id, ok := wholeNumber(f["field-id"], math.MaxInt32); ok {
			part.fieldID = &id
		}
		part.field, taken[name] = name, true
		n.parts = append(n.parts, part)
	}
	return n, nil
}

func (c *compiler) array(t map[string]any, path []string, depth int) (*node, error) {
	if slices.Contains(path, "[]") {
		return nil, errShape("an array inside an array")
	}
	item, err := c.compile(t["items"], append(path, "[]"), depth+1)
	return &node{kind: kindArray, parts: []*node{item}}, err
}

func (c *compiler) fixed(t map[string]any) (*node, error) {
	size, ok := wholeNumber(t["size"], entryCostMax)
	if !ok {
		return nil, errShape(fmt.Sprintf("a size that is not a whole number up to %d", entryCostMax))
	}
	name, err := c.define(t)
	return &node{kind: kindFixed, name: name, size: size}, err
}

// define notes a named type, and returns the name for this use of it. The first use keeps its name,
// by which the library matches the records of a manifest list.
func (c *compiler) define(t map[string]any) (string, error) {
	name, _ := t["name"].(string)
	if err := c.countName(name, nameBytesMax); err != nil {
		return "", err
	}
	if name = shortName(name); c.references > 0 {
		return fmt.Sprintf("%s_use%d", name, c.types), nil
	}
	if name == "" || c.named[name] != nil || primitives[name] != nil {
		return "", errShape(fmt.Sprintf("a type with the name %.100q, which is empty or taken", name))
	}
	c.named[name] = t
	return name, nil
}

// countName counts a name at each of its uses, since the canonical text repeats it.
func (c *compiler) countName(name string, bytesMax int) error {
	if c.nameBytes += len(name); len(name) > bytesMax || c.nameBytes > schemaBytesMax {
		return fmt.Errorf("its Avro schema has a name of more than %d bytes, or names of more than %d together: use shorter ones", bytesMax, schemaBytesMax)
	}
	return nil
}

// setLogical keeps a logical type that is known and fits n. Avro tells readers to ignore others.
func (n *node) setLogical(t map[string]any) error {
	const uuidBytes = 16
	logical, _ := t["logicalType"].(string)
	var fits bool
	switch logical {
	case "big-decimal": // each value has its own scale, so six bytes can decode to 27 kB
		return errShape("the type big-decimal")
	case "decimal": // the library computes ten to the power of the scale
		precision, precisionOK := wholeNumber(t["precision"], decimalDigitsMax)
		scale, scaleOK := wholeNumber(t["scale"], decimalDigitsMax)
		if !precisionOK || !scaleOK && t["scale"] != nil {
			return errShape(fmt.Sprintf("a precision or scale that is not a whole number up to %d", decimalDigitsMax))
		}
		n.precision, n.scale, fits = precision, scale, n.kind == kindBytes || n.avroType == "fixed"
	case "uuid":
		fits = n.kind == kindString || n.size == uuidBytes
	case "map":
		fits = n.kind == kindArray
	default:
		fits = n.kind == kindNumber && slices.Contains(timeTypes, logical)
	}
	if fits {
		n.logical = logical
	}
	return nil
}
