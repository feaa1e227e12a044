package protobuf

import (
	"fmt"
	"strings"
	"testing"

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
