package protobuf

import (
	"slices"
	"strings"
	"testing"

	"tidewater/schema/language"
)

// TestCanRead has schemas that data was written with, those that read it, and what they
// cannot read: kind and path, as Confluent's registry names them.
func TestCanRead(t *testing.T) {
	for _, c := range []struct{ written, read, want string }{
		// Fields and types come and go.
		{`message A { int32 a = 1; }`, `message A { string b = 2; } message B {} enum E { Z = 0; }`, ""},
		{`message A { int32 a = 1; } enum E { Z = 0; }`, `message B {} message A { int32 renamed = 1; }`, ""},
		{`message A { message B {} } message C {}`, `message A {}`, "MESSAGE_REMOVED #/A/B, MESSAGE_REMOVED #/C"},
		{`package a; message A {}`, `package b; message A {}`, "PACKAGE_CHANGED #/"},

		// Types that are encoded alike read each other.
		{`message A { int32 a = 1; E b = 2; string c = 3; fixed32 d = 4; } enum E { Z = 0; }`,
			`message A { bool a = 1; uint64 b = 2; bytes c = 3; sfixed32 d = 4; }`, ""},
		{`message A { int32 a = 1; fixed32 b = 2; string c = 3; }`, `message A { sint32 a = 1; float b = 2; int32 c = 3; }`,
			"FIELD_SCALAR_KIND_CHANGED #/A/1, FIELD_SCALAR_KIND_CHANGED #/A/2, FIELD_SCALAR_KIND_CHANGED #/A/3"},
		{`message A { A a = 1; bytes b = 2; map<int32, A> c = 3; }`, `message A { bytes a = 1; A b = 2; repeated A c = 3; }`,
			"FIELD_KIND_CHANGED #/A/1, FIELD_KIND_CHANGED #/A/2, FIELD_KIND_CHANGED #/A/3"},
		{`message A { map<int32, int32> a = 1; }`, `message A { map<int64, string> a = 1; }`, "FIELD_SCALAR_KIND_CHANGED #/A/1"},
		{`message A { B a = 1; } message B {} message C {}`, `message A { C a = 1; } message B {} message C {}`, "FIELD_NAMED_TYPE_CHANGED #/A/1"},

		// Labels.
		{`message A { optional string a = 1; A b = 2; int32 c = 3; optional int32 d = 4; }`,
			`message A { repeated string a = 1; repeated A b = 2; repeated int32 c = 3; int32 d = 4; }`, ""},
		{`message A { optional int32 a = 1; repeated int32 b = 2; }`, `message A { repeated int32 a = 1; int32 b = 2; }`,
			"FIELD_NUMERIC_LABEL_CHANGED #/A/1, FIELD_NUMERIC_LABEL_CHANGED #/A/2"},
		{`syntax = "proto2"; message A { required int32 a = 1; optional string c = 3; }`,
			`syntax = "proto2"; message A { required int32 b = 2; required string c = 3; }`,
			"REQUIRED_FIELD_ADDED #/A/2, REQUIRED_FIELD_ADDED #/A/3, REQUIRED_FIELD_REMOVED #/A/1"},

		// Oneofs.
		{`message A { int32 a = 1; int32 b = 2; }`, `message A { oneof o { int32 a = 1; int32 c = 3; } int32 b = 2; }`, ""},
		{`message A { int32 a = 1; int32 b = 2; }`, `message A { oneof o { int32 a = 1; int32 b = 2; } }`, "MULTIPLE_FIELDS_MOVED_TO_ONEOF #/A/o"},
		{`message A { int32 a = 1; oneof o { int32 b = 2; } }`, `message A { oneof o { int32 a = 1; int32 b = 2; } }`, "FIELD_MOVED_TO_EXISTING_ONEOF #/A/o"},
		{`message A { oneof o { int32 a = 1; } oneof p { int32 b = 2; } }`, `message A { oneof q { int32 a = 1; int32 b = 2; } }`,
			"FIELD_MOVED_TO_EXISTING_ONEOF #/A/q"},
		{`message A { oneof o { int32 a = 1; int32 b = 2; } }`, `message A { int32 a = 1; int32 b = 2; }`, ""},
		{`message A { oneof o { int32 a = 1; int32 b = 2; } }`, `message A {}`, ""},
		{`message A { oneof o { int32 a = 1; int32 b = 2; } }`, `message A { oneof renamed { string a = 1; } }`,
			"FIELD_SCALAR_KIND_CHANGED #/A/renamed/1, ONEOF_FIELD_REMOVED #/A/o/2"},

		// A group is compared with its field.
		{`syntax = "proto2"; message A { optional group G = 1 { optional int32 a = 1; } }`,
			`syntax = "proto2"; message A { optional group G = 1 { optional string a = 1; } }`,
			"FIELD_NAMED_TYPE_CHANGED #/A/1, FIELD_SCALAR_KIND_CHANGED #/A/G/1"},
		{`syntax = "proto2"; message A { optional group G = 1 {} }`, `syntax = "proto2"; message A {}`, ""},
	} {
		proto3 := func(text string) string {
			if strings.HasPrefix(text, "syntax") {
				return text
			}
			return `syntax = "proto3"; ` + text
		}
		if got := unread(read(t, proto3(c.read)), read(t, proto3(c.written))); got != c.want {
			t.Errorf("written %s\nread %s\ngot  %s\nwant %s", c.written, c.read, got, c.want)
		}
	}
}

// unread lists what s cannot read.
func unread(s, written language.Schema) string {
	var all []string
	for _, r := range s.CanRead(written) {
		all = append(all, r.Kind+" "+r.Path)
	}
	slices.Sort(all)
	return strings.Join(all, ", ")
}

// TestCanReadImported shows that imported messages count as much as the schema's own,
// through others that import them and where they contain themselves; and that their
// package does not.
func TestCanReadImported(t *testing.T) {
	schema := func(pkg, kind string) language.Schema {
		return read(t, `syntax = "proto3"; import "b"; message A { `+pkg+`.B b = 1; }`,
			language.Source{Name: "c", Text: `syntax = "proto3"; package ` + pkg + `; message C { C next = 1; ` + kind + ` v = 2; }`},
			language.Source{Name: "b", Text: `syntax = "proto3"; package ` + pkg + `; import "c"; message B { C c = 1; B b = 2; }`})
	}
	was := schema("p", "int32")
	if got := unread(schema("q", "int64"), was); got != "" {
		t.Error(got)
	}
	want := "FIELD_NAMED_TYPE_CHANGED #/A/1, FIELD_NAMED_TYPE_CHANGED #/B/1, FIELD_NAMED_TYPE_CHANGED #/B/2, " +
		"FIELD_NAMED_TYPE_CHANGED #/C/1, FIELD_SCALAR_KIND_CHANGED #/C/2"
	if got := unread(schema("p", "string"), was); got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}
