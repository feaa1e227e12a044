package protobuf

import (
	"encoding/base64"
	"fmt"
	"strings"
	"testing"

	"github.com/bufbuild/protocompile/linker"

	"tidewater/schema/language"
)

func TestTextsThatExpandAreRefused(t *testing.T) {
	long := strings.Repeat("n", 1000)
	var fields strings.Builder
	for i := range 5000 {
		fmt.Fprintf(&fields, "optional A a%d = %d;\n", i, i+1)
	}
	half := func(name string) string { return "message " + long + name + " { message A {" + fields.String() + "} }" }
	symbols := `import "google/protobuf/descriptor.proto"; enum E { ` + long + ` = 0; } message A { repeated E e = 1; }
		extend google.protobuf.FileOptions { optional A a = 50000; } option (a) = { e: [0` + strings.Repeat(",0", 9000) + `] };`
	for name, c := range map[string]struct{ text, reference, want string }{
		"message":       {"message " + long + long + " {}", "package a;", "more than 1024 bytes"},
		"oneof":         {"message A { oneof " + long + long + " { int32 a = 1; } }", "package a;", "more than 1024 bytes"},
		"sum of names":  {half("a"), half("b"), "full names in the schema and its references"},
		"sum of marks":  {strings.Repeat(";\n", marksMax), "package a;", "punctuation marks"},
		"range options": {`message A { extensions 1, 2, 3 [(a) = "` + strings.Repeat(long, 100) + `"]; }`, "package a;", "options of all ranges"},
		"enum options":  {symbols, "package b;", "without abbreviations"},
	} {
		if _, err := Parse(c.text, []language.Source{{Name: "r", Text: c.reference}}); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", name, err, c.want)
		}
	}
}

// numbered repeats a line for the numbers from 1 to count.
func numbered(line string, count int) string {
	var b strings.Builder
	for i := range count {
		fmt.Fprintf(&b, line+"\n", i+1)
	}
	return b.String()
}

func TestTextsThatAreSlowToLinkAreRefused(t *testing.T) {
	const option = `import "google/protobuf/descriptor.proto"; extend google.protobuf.FileOptions { repeated A a = 50000; }`
	choice := func(fields int) string {
		return "message A { oneof o {" + numbered("bool f%d = %[1]d;", fields) + "} }"
	}
	items := func(name string, count int) string {
		return "option (a) = {" + name + ": [0" + strings.Repeat(",0", count) + "]};"
	}
	for name, c := range map[string]struct{ text, want string }{
		"comments":      {"option (a) = { b: [0" + strings.Repeat(",/**/0", 10_000) + "]};", "long lines"},
		"one wide line": {strings.Repeat(" ", 500_000) + choice(1500), "long lines"},
		"reserved":      {`edition = "2023"; message A { reserved a` + strings.Repeat(",a", 30_000) + "; }", "long lines"},
		"equal names":   {`syntax = "proto3"; message A { optional int32 a = 1; optional int32 a = 2; }`, "rename one"},
		"large oneof":   {choice(oneofFieldsMax + 1), "a oneof of message A"},
		"many values":   {items("b", optionValuesMax), "100000 values"},
		"one element":   {items("b", 12_000), "remove options"},
		"long path":     {items(strings.Repeat("b", 500_000), 5000), "remove options"},
		"large type":    {option + choice(1000) + numbered("option (a) = { f%d: true };", 500), "remove options"},
		"descriptor":    {base64.StdEncoding.EncodeToString([]byte(strings.Repeat("\x22\x00", serializedPartsMax+1))), "strings and messages"},
	} {
		if _, err := Parse(c.text, nil); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %.200v, want %q", name, err, c.want)
		}
	}
	// Connect writes this for the widest table of PostgreSQL.
	read(t, "message Row {"+numbered(`optional int32 c%d = %[1]d [(confluent.field_meta) = { params: [{ key: "connect.type", value: "int16" }] }];`, 1600)+"}")
}

func TestReadersGetIndexedDescriptors(t *testing.T) {
	for _, text := range seeds {
		if _, err := Parse(text, nil); err != nil {
			continue
		}
		file, _, err := ParseFile(`import "r";`, []language.Source{{Name: "r", Text: text}})
		if err != nil {
			t.Fatalf("%s: %v", text, err)
		}
		if _, slow := file.Imports().Get(0).FileDescriptor.(linker.Result); slow {
			t.Errorf("%s has the descriptors of the linker", text)
		}
	}
}
