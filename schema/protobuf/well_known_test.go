package protobuf

import (
	"encoding/base64"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoregistry"

	"tidewater/schema/language"
)

func TestForgedWellKnownTypesAreRefused(t *testing.T) {
	for _, text := range []string{
		`syntax = "proto3"; package google.protobuf; message StringValue { StringValue value = 1; }`,
		`syntax = "proto3"; package google; message protobuf { message Timestamp {} }`,
		`syntax = "proto3"; package google.protobuf; message Struct { map<string, Struct> fields = 1; }`,
		`package google.protobuf; message StringValue { optional string value = 1 [default = "long"]; }`,
	} {
		if _, err := Parse(text, nil); err == nil || !strings.Contains(err.Error(), "well-known type") {
			t.Errorf("%s: %v", text, err)
		}
	}
}

func TestGenuineWellKnownTypesCanBeRegistered(t *testing.T) {
	for _, path := range wellKnownFiles {
		file, err := protoregistry.GlobalFiles.FindFileByPath(path)
		if err != nil {
			t.Fatal(err)
		}
		raw, err := proto.Marshal(protodesc.ToFileDescriptorProto(file))
		if err != nil {
			t.Fatal(err)
		}
		text := read(t, base64.StdEncoding.EncodeToString(raw)).Canonical()
		read(t, `import "copy.proto";`, language.Source{Name: "copy.proto", Text: text})
	}
}
