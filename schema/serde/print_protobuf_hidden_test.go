package serde

import (
	"errors"
	"testing"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/gofeaturespb"
	"google.golang.org/protobuf/types/known/typepb"
)

func TestAnyInTwoPartsIsRefused(t *testing.T) {
	field := func(number protowire.Number, value string) string {
		return string(protowire.AppendString(protowire.AppendTag(nil, number, protowire.BytesType), value))
	}
	url, content := field(2, field(1, "/google.protobuf.Any")), field(2, field(2, "hidden"))
	m := new(typepb.Type).ProtoReflect().Descriptor() // field 4 lists options, whose field 2 is an Any
	for value, want := range map[string]error{field(4, url+content): errSplitAny, field(4, url) + field(4, url): nil} {
		if err := CheckProtobufText(m, []byte(value), new(int)); !errors.Is(err, want) {
			t.Errorf("%q: got %v, want %v", value, err, want)
		}
	}
}

func TestLinkedExtensionIsMeasured(t *testing.T) {
	f := gofeaturespb.E_Go.TypeDescriptor()
	var size jsonSize
	size.message(append(protowire.AppendTag(nil, f.Number(), protowire.BytesType), 0), f.ContainingMessage(), 0)
	if size.messages != 2 {
		t.Errorf("counted %d messages, want 2", size.messages)
	}
}
