package serde

import (
	"strings"
	"testing"

	"tidewater/schema/language"
)

// Shows that values name their message, nested ones too, and that no other bytes are taken.
func TestValuesAreShown(t *testing.T) {
	s := &Schema{Language: language.Protobuf, Text: `syntax = "proto3"; message A { string a = 1; } message B { message C { int32 c = 1; } }`}
	for value, want := range map[string]string{
		"\x00\x0a\x01x":        `{"a":"x"}`,
		"\x02\x00\x0a\x01x":    `{"a":"x"}`,
		"\x04\x02\x00\x08\x05": `{"c":5}`,
		"":                     "",
		"\x02\x08":             "",
		"\x04\x02\x02":         "",
		"\x00\x0a\x05x":        "",
		"\x01":                 "",
	} {
		got, err := s.AppendJSON(nil, Encoded{Data: append(AppendID(nil, 1), value...)}, Readable, TextBytesMax)
		if string(got) != want || (err == nil) != (want != "") {
			t.Errorf("%x is %s, %v; want %s", value, got, err, want)
		}
	}
}

func TestValuesThatHarmTheLibraryAreRefused(t *testing.T) {
	s := &Schema{Language: language.Protobuf, Text: `edition = "2023";
		message A { A a = 1 [features.message_encoding = DELIMITED]; bytes b = 2; map<int32, int32> m = 3; }`}
	megabyte := "\x12\x80\x80\x40" + strings.Repeat("x", 1<<20)
	for want, value := range map[string]string{
		"too much work": strings.Repeat("\x0b", 100) + megabyte + strings.Repeat("\x0c", 100),
		"no valid A":    "\x1a\x04\x08\x01\x0a\x00",
	} {
		_, err := s.AppendJSON(nil, Encoded{Data: append(AppendID(nil, 1), "\x00"+value...)}, Readable, TextBytesMax)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
