package protobuf

import (
	"fmt"
	"slices"

	"github.com/bufbuild/protocompile/walk"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// wellKnownFiles declare the messages that the libraries for JSON and CEL recognize by name alone.
// Package protocompile registers these files.
var wellKnownFiles = []string{
	"google/protobuf/any.proto", "google/protobuf/duration.proto", "google/protobuf/empty.proto", "google/protobuf/field_mask.proto",
	"google/protobuf/struct.proto", "google/protobuf/timestamp.proto", "google/protobuf/wrappers.proto",
}

// checkWellKnown rejects a message that has the name of a well-known type, but other fields. With
// such a message the libraries panic or recurse without end. Clients do register true copies.
func checkWellKnown(file protoreflect.FileDescriptor) error {
	return walk.Descriptors(file, func(d protoreflect.Descriptor) error {
		m, ok := d.(protoreflect.MessageDescriptor)
		if !ok {
			return nil
		}
		found, _ := protoregistry.GlobalFiles.FindDescriptorByName(m.FullName()) // nil for most names
		genuine, ok := found.(protoreflect.MessageDescriptor)
		if !ok || !slices.Contains(wellKnownFiles, genuine.ParentFile().Path()) {
			return nil
		}
		if m.ExtensionRanges().Len() > 0 || !slices.EqualFunc(list(m.Fields()), list(genuine.Fields()), sameField) {
			return fmt.Errorf("message %s differs from the well-known type of that name: import %q, or use another package",
				m.FullName(), genuine.ParentFile().Path())
		}
		return nil
	})
}

// sameField compares the types of messages by name. checkWellKnown checks their declarations too.
func sameField(a, b protoreflect.FieldDescriptor) bool {
	return a.Name() == b.Name() && a.Number() == b.Number() && a.Kind() == b.Kind() && a.Cardinality() == b.Cardinality() &&
		a.HasDefault() == b.HasDefault() && typeOf(a) == typeOf(b) && place(a) == place(b)
}
