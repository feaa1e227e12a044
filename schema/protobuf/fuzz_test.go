package protobuf

import (
	"testing"

	"tidewater/internal/testalloc"
	"tidewater/schema/language"
)

// FuzzParse shows that whatever can be read is read again from its canonical text, its
// normal text and its serialized form, and means the same.
func FuzzParse(f *testing.F) {
	for _, text := range seeds {
		f.Add(text)
	}
	f.Fuzz(testalloc.Bounded(func(t *testing.T, text string) {
		s, err := Parse(text, nil)
		if err != nil {
			return
		}
		serialized, err := s.(language.Serialized).Serialized()
		if err != nil {
			t.Fatal(err)
		}
		for _, form := range []string{s.Canonical(), serialized, s.Normal()} {
			again, err := Parse(form, nil)
			if err != nil {
				t.Fatalf("%v\n%s", err, form)
			}
			if form != s.Normal() && again.Canonical() != s.Canonical() {
				t.Errorf("canonical was\n%s\nand is\n%s", s.Canonical(), again.Canonical())
			}
			if again.Normal() != s.Normal() {
				t.Errorf("normal was\n%s\nand is\n%s", s.Normal(), again.Normal())
			}
			if reasons := again.CanRead(s); len(reasons) > 0 {
				t.Errorf("cannot read itself: %v", reasons)
			}
		}
	}))
}

var seeds = []string{
	`syntax = "proto3"; message A { string s = 1; repeated int32 n = 2; map<string, A> m = 3; oneof o { bool b = 4; bytes c = 5; } optional double d = 6; }`,
	`syntax = "proto3"; package a.google.b; import "google/protobuf/timestamp.proto"; message A { .google.protobuf.Timestamp t = 1; }`,
	`package p; message A { extensions 10 to max; optional group G = 1 { required int32 x = 1 [default = -7]; } enum E { Y = 1; ` +
		`X = 0; } optional E e = 2 [default = X]; } extend A { optional string s = 10 [default = "\x00\"é"]; }`,
	`edition = "2023"; option features.field_presence = IMPLICIT; message A { reserved foo; ` +
		`int32 a = 1 [features.field_presence = LEGACY_REQUIRED]; A b = 2 [features.message_encoding = DELIMITED]; }`,
	`syntax = "proto3"; import "confluent/meta.proto"; option (confluent.file_meta).doc = "x"; message A { int32 a = 1 [(confluent.field_meta) = { tags: ` +
		`["a", "b"] params: { key: "k" value: "v" } }, json_name = "@a"]; }`,
	`import "google/protobuf/descriptor.proto"; extend google.protobuf.FieldOptions { optional float f = 50001; repeated A.B m = 50002; ` +
		`} message A { message B { optional bytes b = 1; extensions 2 to 3; } optional A message = 1 [(f) = -inf, (m) = { b: "\377" }, (m) = {}]; }`,
	`syntax = "proto3"; message message { message option { message a = 1; .message.option b = 2; ` +
		`} } service S { rpc R (stream message) returns (message) { option deprecated = true; } rpc T (message) returns (stream message.option); }`,
	`CgFhEgFiGgFj`,
}
