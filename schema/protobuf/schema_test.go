package protobuf

import (
	"encoding/base64"
	"fmt"
	"strconv"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/descriptorpb"

	"tidewater/schema/language"
)

func read(t *testing.T, text string, references ...language.Source) language.Schema {
	t.Helper()
	s, err := Parse(text, references)
	if err != nil {
		t.Fatalf("%v\n%s", err, text)
	}
	return s
}

// TestCanonical shows which texts are one schema, and which only mean the same.
func TestCanonical(t *testing.T) {
	const order = `syntax = "proto3"; package shop; message Order { string id = 1; Item item = 2; message Item { int32 n = 1; } }`
	for _, c := range []struct {
		name, a, b        string
		canonical, normal bool
	}{
		{"layout and comments", order, "// Orders.\n" + strings.NewReplacer(" ", "\n", "{", "{ /* } */ ").Replace(order), true, true},
		{"names in full", order, strings.Replace(order, "Item item", ".shop.Order.Item item", 1), true, true},
		{"a field renamed", order, strings.Replace(order, "id = 1", "key = 1", 1), false, false},
		{"fields in another order", order, `syntax = "proto3"; package shop; message Order { Item item = 2; string id = 1; message Item { int32 n = 1; } }`,
			false, true},
		{"imports in another order",
			`import "google/type/date.proto"; import "google/type/money.proto";`,
			`import "google/type/money.proto"; import "google/type/date.proto";`, false, true},
		{"options in another order",
			`option java_package = "a"; option go_package = "b"; message A { optional int32 a = 1 [deprecated = true, default = 3]; }`,
			`option go_package = "b"; option java_package = "a"; message A { optional int32 a = 1 [default = 3, deprecated = true]; }`, true, true},
		{"values and reserved in another order",
			`enum E { reserved 7, 5; Z = 0; A = 1; B = 2; }`,
			`enum E { reserved 5; reserved 7; Z = 0; B = 2; A = 1; }`, false, true},
		{"another default of an enum", `enum E { Z = 0; A = 1; }`, `enum E { A = 1; Z = 0; }`, false, false},
		{"messages in another order", `message A {} message B {}`, `message B {} message A {}`, false, false},
		{"a message before a map", // which is a message too
			`message A { map<int32, int32> m = 1; message B {} }`,
			`message A { message B {} map<int32, int32> m = 1; }`, false, false},
	} {
		a, b := read(t, c.a), read(t, c.b)
		if same := a.Canonical() == b.Canonical(); same != c.canonical {
			t.Errorf("%s: one canonical text: %v\n%s\n%s", c.name, same, a.Canonical(), b.Canonical())
		}
		if same := a.Normal() == b.Normal(); same != c.normal {
			t.Errorf("%s: one normal text: %v\n%s\n%s", c.name, same, a.Normal(), b.Normal())
		}
	}
}

// TestText shows that a person finds their schema again in its canonical text.
func TestText(t *testing.T) {
	const text = `syntax = "proto3";

package shop.v1;

import "google/protobuf/timestamp.proto";
import "confluent/meta.proto";

option java_package = "shop";

message Order {
  reserved 9 to 11;
  message Line {
    string article = 1 [(confluent.field_meta) = { tags: ["PII"] }];
    State state = 2;
  }
  string id = 1;
  optional int32 priority = 5 [deprecated = true];
  repeated Line lines = 2;
  oneof buyer {
    string name = 3;
    bytes key = 4;
  }
  google.protobuf.Timestamp placed = 6;
  enum State {
    OPEN = 0;
    SENT = 1;
  }
}
`
	if got := read(t, "// Orders.\n"+text).Canonical(); got != text {
		t.Errorf("got\n%s\nwant\n%s", got, text)
	}
}

// TestSerialized shows that a descriptor as generated code has it, custom options
// included, is the schema of its text, with references in either form.
func TestSerialized(t *testing.T) {
	encode := func(d *descriptorpb.FileDescriptorProto) string {
		raw, err := proto.Marshal(d)
		if err != nil {
			t.Fatal(err)
		}
		return base64.StdEncoding.EncodeToString(raw)
	}
	options := &descriptorpb.FieldOptions{}
	options.ProtoReflect().SetUnknown([]byte{0x82, 0x44, 3, 10, 1, 'x'}) // (confluent.field_meta).doc
	common := encode(&descriptorpb.FileDescriptorProto{
		Name: proto.String("common.proto"), Syntax: proto.String("proto3"), Package: proto.String("c"),
		MessageType: []*descriptorpb.DescriptorProto{{Name: proto.String("Id")}},
	})
	order := encode(&descriptorpb.FileDescriptorProto{
		Name: proto.String("order.proto"), Syntax: proto.String("proto3"),
		Dependency: []string{"common.proto", "confluent/meta.proto"},
		MessageType: []*descriptorpb.DescriptorProto{{Name: proto.String("Order"), Field: []*descriptorpb.FieldDescriptorProto{{
			Name: proto.String("order_id"), Number: proto.Int32(1), TypeName: proto.String(".c.Id"), Options: options,
			Label: descriptorpb.FieldDescriptorProto_LABEL_OPTIONAL.Enum(), Type: descriptorpb.FieldDescriptorProto_TYPE_MESSAGE.Enum(),
		}}}},
	})
	a := read(t, order, language.Source{Name: "common.proto", Text: common})
	b := read(t, `syntax = "proto3"; import "common.proto"; import "confluent/meta.proto";
		message Order { c.Id order_id = 1 [(confluent.field_meta).doc = "x"]; }`,
		language.Source{Name: "common.proto", Text: `syntax = "proto3"; package c; message Id {}`})
	if a.Canonical() != b.Canonical() {
		t.Errorf("of the descriptor:\n%s\nof the text:\n%s", a.Canonical(), b.Canonical())
	}
	if reasons := a.CanRead(b); len(reasons) > 0 {
		t.Error(reasons)
	}
}

// TestKnown shows that the files which need no reference can be imported, and registered
// as some clients do.
func TestKnown(t *testing.T) {
	for _, name := range []string{"google/protobuf/timestamp.proto", "google/type/datetime.proto", "google/type/postal_address.proto",
		"confluent/type/decimal.proto", "confluent/type/variant.proto"} {
		read(t, `import "`+name+`";`, language.Source{Name: name, Text: "whatever the client has"})
	}
	text, err := known.ReadFile("known/confluent/meta.proto")
	if err != nil {
		t.Fatal(err)
	}
	read(t, string(text))
}

// TestErrors shows that whoever gave a schema is told what to do about it.
func TestErrors(t *testing.T) {
	deep := func(head string, n int) string {
		return head + strings.Repeat("{a:", n) + "1" + strings.Repeat("}", n) + ";"
	}
	public := []language.Source{{Name: "a", Text: "package a;"}, {Name: "b", Text: "package b;"}}
	for range 12 {
		a, b := public[len(public)-2].Name, public[len(public)-1].Name
		text := `import public "` + a + `"; import public "` + b + `";`
		public = append(public, language.Source{Name: a + "a", Text: text}, language.Source{Name: b + "b", Text: text})
	}
	var many []language.Source
	var imports, fields strings.Builder
	for i := range 800 {
		many = append(many, language.Source{Name: strconv.Itoa(i), Text: "package a;"})
		fmt.Fprintf(&imports, "import %q;\n", many[i].Name)
		fmt.Fprintf(&fields, "optional A a%d = %d;\n", i, i+1)
	}
	for _, c := range []struct {
		text, want string
		references []language.Source
	}{
		{"", "empty", nil},
		{"message A {\n  optional B b = 1;\n}", "line 2, column 12: field A.b: unknown type B", nil},
		{"message A {", "line 1, column 12: syntax error", nil},
		{`import "x.proto";`, `name it "x.proto" in the references`, nil},
		{`import "x.proto";`, `reference "x.proto": line 1, column 1: syntax error`, []language.Source{{Name: "x.proto", Text: "{}"}}},
		{"string", "neither the text of a .proto file nor", nil},
		{"AAAA", "not a serialized FileDescriptorProto", nil},
		{deep("option (a) = ", 200), "levels of braces", nil},
		{"package a" + strings.Repeat(".a", 200) + ";", "more than 100 parts", nil},
		{"message " + strings.Repeat("A", 1<<14) + " {" + strings.Repeat("message B {}\n", 1100) + "}", "use shorter names", nil},
		{"message A { extensions 1" + strings.Repeat(", 2", 100) + "; }", "ranges of extensions", nil},
		{strings.Repeat(" ", 1<<20) + strings.Repeat(";", 600), "long lines", nil},
		{`import "` + public[len(public)-1].Name + `";`, "import fewer files", public},
		{imports.String() + "message A {" + fields.String() + "}", "split the schema", many},
	} {
		if _, err := Parse(c.text, c.references); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%.60q: %v; want %q", c.text, err, c.want)
		}
	}
}

// Connect's ProtobufConverter uses Confluent's options without an import. Such a schema is the same
// as one with the import, also as a reference.
func TestConfluentOptionsNeedNoImport(t *testing.T) {
	const body = `option (confluent.file_meta).doc = "x";
		message Value {
			option (confluent.message_meta) = { doc: "row" };
			int32 floor = 1 [(confluent.field_meta) = { params: [{ key: "connect.type", value: "int16" }] }];
			confluent.type.Decimal price = 2 [(confluent.field_meta) = { params: [{ value: "10", key: "precision" }, { value: "2", key: "scale" }] }];
		} // the end`
	const head = `syntax = "proto3"; import "confluent/type/decimal.proto"; `
	without, with := read(t, head+body), read(t, head+`import "confluent/meta.proto"; `+body)
	if without.Canonical() != with.Canonical() || !strings.Contains(without.Canonical(), "int16") {
		t.Errorf("without the import:\n%s\nwith it:\n%s", without.Canonical(), with.Canonical())
	}
	read(t, `syntax = "proto3"; import "value.proto"; message Row { Value v = 1 [(confluent.field_meta).doc = "y"]; }`,
		language.Source{Name: "value.proto", Text: head + body})
}
