package protobuf

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"tidewater/schema/language"
)

var errIndexes = errors.New("the value does not begin with valid message indexes for the schema")

// JSON implements language.Shown.
func (s *schema) JSON(value []byte) ([]byte, error) {
	message, value, err := s.message(value)
	if err != nil {
		return nil, err
	}
	v := dynamicpb.NewMessage(message)
	if err := proto.Unmarshal(value, v); err != nil {
		return nil, err
	}
	text, err := protojson.Marshal(v)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer // protojson's white space is not stable
	err = json.Compact(&out, text)
	return out.Bytes(), err
}

// Message returns the message type of a value, and the value without its message indexes. s must
// come from Parse.
func Message(s language.Schema, value []byte) (protoreflect.MessageDescriptor, []byte, error) {
	return s.(*schema).message(value)
}

// message finds the message type of a value from its prefix: a count, then one index for each
// nesting level. A single 0 means the first message.
func (s *schema) message(value []byte) (protoreflect.MessageDescriptor, []byte, error) {
	count, n := binary.Varint(value)
	if n <= 0 || count < 0 {
		return nil, nil, errIndexes
	}
	value = value[n:]
	if count == 0 {
		if s.file.Messages().Len() == 0 {
			return nil, nil, errIndexes
		}
		return s.file.Messages().Get(0), value, nil
	}
	var found protoreflect.MessageDescriptor
	for in := s.file.Messages(); count > 0; count-- {
		i, n := binary.Varint(value)
		if n <= 0 || i < 0 || i >= int64(in.Len()) {
			return nil, nil, errIndexes
		}
		value, found = value[n:], in.Get(int(i))
		in = found.Messages()
	}
	return found, value, nil
}
