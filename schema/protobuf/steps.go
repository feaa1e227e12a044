package protobuf

import (
	"errors"
	"fmt"

	"github.com/bufbuild/protocompile/ast"
	"github.com/bufbuild/protocompile/walk"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// The linker keeps files, types, fields and enum values in lists, and searches these for each name
// and for each value of an option. This file estimates that work before the linker does it.
const (
	stepsMax        = 512 << 20 // for all files; a step compares one item of a list
	slowSteps       = 4         // for an item that needs a map lookup or several calls
	searchesPerUse  = 16        // of a message or enum, to set, check and write one value
	optionValuesMax = 100_000   // in all files; each can be a message
	levelsPerValue  = 16        // a value stores its path, so these levels count as a further value
	bytesPerValue   = 8         // of options that are only measured by their size

	serializedPartsMax = 150_000        // strings and messages of a descriptor; two bytes can take 400
	decodedDepthMax    = 4 * nestingMax // of options; each level of groups scans its content
)

// spend adds steps, and returns an error above the limit.
func (t *totalSize) spend(steps int) error {
	if t.steps += steps; t.steps > stepsMax {
		return errors.New("too many fields and options for types of this size and this number of imports: " +
			"remove options, or split the schema into several, each with the imports that it needs")
	}
	return nil
}

// optionCount measures the options of one file.
type optionCount struct {
	values, steps int
	hasAny        bool // an Any is written out, so a value can have any type
}

// checkOptionText counts the options of a file that is not linked yet.
func (t *totalSize) checkOptionText(file *ast.FileNode) (optionCount, error) {
	var c optionCount
	c.addElement(file)
	if t.optionValues += c.values; t.optionValues > optionValuesMax {
		return c, fmt.Errorf("the options of the schema and its references have more than %d values: remove some", optionValuesMax)
	}
	return c, t.spend(c.steps)
}

// addElement adds the options of a declaration, and of those inside it.
func (c *optionCount) addElement(element ast.CompositeNode) {
	own := 0
	for _, child := range element.Children() {
		switch child := child.(type) {
		case *ast.OptionNode:
			before, pathBytes := c.values, 0
			for _, part := range child.Name.Parts {
				pathBytes += pathBytesOf(part)
			}
			c.values += len(child.Name.Parts) - 1
			c.addValue(child.Val, len(child.Name.Parts), pathBytes)
			own += c.values - before
		case ast.CompositeNode:
			c.addElement(child)
		}
	}
	c.steps += slowSteps * own * own // a warning about one value searches the others for its position
}

// addValue adds a value with its parts. The linker formats the path of each as text.
func (c *optionCount) addValue(v ast.ValueNode, depth, pathBytes int) {
	const bytesPerStep = 4
	c.values += 1 + depth/levelsPerValue
	c.steps += pathBytes / bytesPerStep
	switch v := v.(type) {
	case *ast.ArrayLiteralNode:
		for _, item := range v.Elements {
			c.addValue(item, depth+1, pathBytes)
		}
	case *ast.MessageLiteralNode:
		for _, field := range v.Elements {
			c.hasAny = c.hasAny || field.Name.IsAnyTypeReference()
			c.addValue(field.Val, depth+1, pathBytes+pathBytesOf(field.Name))
		}
		// The path of a map's value contains its key.
		for _, field := range v.Elements {
			if key, ok := field.Val.Value().(string); ok && field.Name.Value() == "key" && len(key) > fullNameBytesMax {
				c.steps += c.values * len(key) / bytesPerStep
			}
		}
	}
}

// pathBytesOf returns an upper bound on what a name adds to a path.
func pathBytesOf(name *ast.FieldReferenceNode) int {
	if name.IsExtension() {
		return len(name.Value()) + fullNameBytesMax
	}
	return len(name.Value())
}

// optionTypes has the steps that one value takes in the largest type of the files so far.
type optionTypes struct {
	reached          map[protoreflect.FullName]bool // the types that an option can have without an Any
	ofReached, ofAny int
}

// reach adds a field, message or enum, and all types that its values can contain.
func (o *optionTypes) reach(root protoreflect.Descriptor) {
	for queue := []protoreflect.Descriptor{root}; len(queue) > 0; queue = queue[1:] {
		if o.reached[queue[0].FullName()] {
			continue
		}
		o.reached[queue[0].FullName()] = true
		o.ofReached = max(o.ofReached, stepsPerValue(queue[0]))
		switch d := queue[0].(type) {
		case protoreflect.MessageDescriptor:
			for _, field := range list(d.Fields()) {
				queue = append(queue, field)
			}
		case protoreflect.FieldDescriptor:
			if d.Message() != nil {
				queue = append(queue, d.Message())
			} else if d.Enum() != nil {
				queue = append(queue, d.Enum())
			}
		}
	}
}

// stepsPerValue estimates one use of a declaration in an option. Each use also reads the options of
// its field and enum value, which have lists of targets and texts of warnings.
func stepsPerValue(d protoreflect.Descriptor) int {
	largest := 0
	switch d := d.(type) {
	case protoreflect.MessageDescriptor:
		for _, o := range list(d.Oneofs()) {
			largest = max(largest, o.Fields().Len())
		}
		return d.Fields().Len() * (searchesPerUse + largest) // each field of a oneof is searched
	case protoreflect.EnumDescriptor:
		for _, v := range list(d.Values()) {
			largest = max(largest, proto.Size(v.Options()))
		}
		return d.Values().Len()*searchesPerUse + largest
	case protoreflect.FieldDescriptor:
		return proto.Size(d.Options())
	}
	return 0
}

// checkOptionTypes spends the steps for the options of a file whose names are resolved.
func (f *fileSet) checkOptionTypes(file protoreflect.FileDescriptor, c optionCount) error {
	types, steps := &f.optionTypes, 0
	_ = walk.Descriptors(file, func(d protoreflect.Descriptor) error { // it returns no errors
		types.ofAny = max(types.ofAny, stepsPerValue(d))
		field, isField := d.(protoreflect.FieldDescriptor)
		// A schema can also declare google.protobuf.FieldOptions itself.
		if isField && field.IsExtension() || d.FullName().Parent() == "google.protobuf" {
			types.reach(d)
		}
		if isField && field.Enum() != nil && (field.HasDefault() || proto.Size(field.Options()) > 0) {
			steps += searchesPerUse * field.Enum().Values().Len() // one of the options can be a default
		}
		return nil
	})
	each := types.ofReached
	if c.hasAny {
		each = max(each, types.ofAny)
	}
	visible := f.visible[file.Path()]
	each += slowSteps*visible.types + visible.ways*visible.ways
	return f.total.spend(steps + each*(c.values+f.total.rangeOptionBytes/bytesPerValue))
}

// serializedOptions estimates the options of a file from their bytes.
func serializedOptions(file protoreflect.FileDescriptor) optionCount {
	size := proto.Size(file.Options())
	_ = walk.Descriptors(file, func(d protoreflect.Descriptor) error { // it returns no errors
		size += proto.Size(d.Options())
		return nil
	})
	return optionCount{values: size / bytesPerValue}
}

// countParts returns an upper bound on the strings and messages that decoding b allocates. It has
// no schema, so it reads each string as a message as far as it can.
func countParts(b []byte, depth int) (parts int) {
	for groups := 0; len(b) > 0 && depth <= nestingMax+decodedDepthMax; {
		number, wire, n := protowire.ConsumeTag(b)
		if n < 0 {
			break
		}
		b = b[n:]
		switch wire {
		case protowire.StartGroupType:
			groups, n = groups+1, 0
		case protowire.EndGroupType:
			if groups == 0 {
				return parts
			}
			groups, parts, n = groups-1, parts+1, 0
		case protowire.BytesType:
			var inner []byte
			if inner, n = protowire.ConsumeBytes(b); n >= 0 {
				parts += 1 + countParts(inner, depth+1)
			}
		default:
			n = protowire.ConsumeFieldValue(number, wire, b)
		}
		if n < 0 {
			break
		}
		b = b[n:]
	}
	return parts
}
