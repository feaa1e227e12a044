package protobuf

import (
	"encoding/base64"
	"fmt"

	"github.com/bufbuild/protocompile/linker"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/descriptorpb"

	"tidewater/schema/language"
)

// schema is a parsed file with its imports.
type schema struct {
	file      linker.Result
	canonical string
	normal    string
	size      totalSize
}

// Parse is the language.Parser of Protocol Buffers. The text is that of a .proto file, or
// a serialized FileDescriptorProto in base64.
func Parse(text string, references []language.Source) (read language.Schema, err error) {
	defer func() {
		// The library can panic on unusual input.
		if p := recover(); p != nil {
			err = fmt.Errorf("this schema cannot be read: %v", p)
		}
	}()
	if text == "" {
		return nil, fmt.Errorf("the schema is empty: give the text of a .proto file")
	}
	file, all, err := link(text, references)
	if err != nil {
		return nil, err
	}
	s, edition := &schema{file: file, size: all.total}, file.FileDescriptorProto().GetEdition()
	if s.canonical, err = write(file, edition, all.declared, inOrder); err != nil {
		return nil, err
	}
	if s.normal, err = write(file, edition, all.declared, sorted); err != nil {
		return nil, err
	}
	return s, nil
}

func (s *schema) Canonical() string { return s.canonical }
func (s *schema) Normal() string    { return s.normal }

// ParseFile is Parse for readers of values. It returns the descriptor of the file, and an estimate
// of its memory in bytes.
func ParseFile(text string, references []language.Source) (protoreflect.FileDescriptor, int, error) {
	read, err := Parse(text, references)
	if err != nil {
		return nil, 0, err
	}
	s := read.(*schema)
	file, err := indexed(s.file, new(protoregistry.Files))
	if err != nil {
		return nil, 0, fmt.Errorf("values of this schema cannot be read: %w", err)
	}
	return file, s.size.memoryBytes(), nil
}

// indexed converts a file and its imports to descriptors that find fields and enum values in maps.
// Those of the linker search a list for each part of a value. done has the converted files.
func indexed(file protoreflect.FileDescriptor, done *protoregistry.Files) (protoreflect.FileDescriptor, error) {
	if found, err := done.FindFileByPath(file.Path()); err == nil {
		return found, nil
	}
	linked, ok := file.(linker.Result)
	if !ok { // a standard import
		return file, done.RegisterFile(file)
	}
	for _, i := range list(file.Imports()) {
		if _, err := indexed(i.FileDescriptor, done); err != nil {
			return nil, err
		}
	}
	// Custom options become bytes, because their values would keep the linker's files in memory.
	raw, err := proto.MarshalOptions{AllowPartial: true, Deterministic: true}.Marshal(linked.FileDescriptorProto())
	if err != nil {
		return nil, err
	}
	d := &descriptorpb.FileDescriptorProto{}
	if err := (proto.UnmarshalOptions{AllowPartial: true, Resolver: (*protoregistry.Types)(nil)}).Unmarshal(raw, d); err != nil {
		return nil, err
	}
	if file, err = protodesc.NewFile(d, done); err != nil {
		return nil, err
	}
	return file, done.RegisterFile(file)
}

// Serialized implements language.Serialized: it is the FileDescriptorProto in base64.
func (s *schema) Serialized() (string, error) {
	d := proto.CloneOf(s.file.FileDescriptorProto())
	d.Name = proto.String("default") // same as Confluent's registry
	raw, err := proto.MarshalOptions{Deterministic: true}.Marshal(d)
	return base64.StdEncoding.EncodeToString(raw), err
}
