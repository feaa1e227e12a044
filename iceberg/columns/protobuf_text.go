package columns

import (
	"bytes"
	"encoding/base64"
	"encoding/json"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"tidewater/schema/serde"
)

// freeForm reports whether a message can hold any JSON value, and so has no columns.
func freeForm(m protoreflect.MessageDescriptor) bool {
	switch m.FullName() {
	case "google.protobuf.Struct", "google.protobuf.Value", "google.protobuf.ListValue":
		return true
	}
	return false
}

// text keeps a message that has no columns of its own as JSON text, by the names of the schema.
func (w *protobufWalk) text(s *planStep, rep int16, at int32) bool {
	var b []byte
	for ; at != none; at = w.noted[at].next { // a message that is there several times is all of them together
		b = append(b, w.Data[w.noted[at].from:w.noted[at].to]...)
	}
	return w.addMessageText(s, rep, b)
}

// addMessageText adds the JSON of the message in b.
func (w *protobufWalk) addMessageText(s *planStep, rep int16, b []byte) bool {
	if err := serde.CheckProtobufText(s.message, b, &w.decodeSteps); err != nil {
		return w.Fail("%v", err)
	}
	leaf, m := s.to.leaf, dynamicpb.NewMessage(s.message)
	if err := serde.UnmarshalProtobuf(proto.UnmarshalOptions{}, b, m); err != nil {
		if repaired := serde.RepairProtobuf(s.message, b, &w.decodeSteps); !bytes.Equal(repaired, b) {
			return w.addMessageText(s, rep, repaired) && w.keepRepaired(leaf.Value(leaf.Values()-1))
		}
		return w.Fail("the value is no %s: it was not written with this schema", s.message.FullName())
	}
	from := len(leaf.Data)
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
	if err != nil {
		// JSON has no form for a google.protobuf.Any whose type is not known here.
		leaf.Data = append(base64.StdEncoding.AppendEncode(append(leaf.Data, '"'), b), '"')
		leaf.endBytes(rep)
		return w.countText(len(leaf.Data) - from)
	}
	// The library puts spaces at places that differ from build to build, while equal values must be
	// equal text.
	compact := bytes.NewBuffer(leaf.Data)
	if err := json.Compact(compact, text); err != nil {
		return w.Fail("its JSON is broken: %v", err)
	}
	leaf.Data = compact.Bytes()
	leaf.endBytes(rep)
	return w.countText(len(leaf.Data) - from)
}
