package schema

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/twmb/avro"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"

	"tidewater/internal/avroschema"
)

// AvroText writes values of one Avro schema as JSON for people, in the form that tables use for
// values without columns. Fields that can only be null are left out.
type AvroText struct {
	root *layout
	// Parts is the size of the compiled schema, as Compiled.Parts is.
	Parts int
}

// CompileAvroText compiles an Avro schema of any type, not only a record.
func CompileAvroText(text string, references []avroschema.Source) (*AvroText, error) {
	parsed, err := avroschema.Parse(text, references)
	if err != nil {
		return nil, err
	}
	c := avroCompiler{named: map[string]*avro.SchemaNode{}, text: true}
	root, err := c.layout(parsed.Root(), "", nil)
	if err != nil {
		return nil, err
	}
	return &AvroText{root: root, Parts: c.parts}, nil
}

// JSON returns a value in Avro's binary form as JSON of at most bytesMax bytes.
func (a *AvroText) JSON(value []byte, bytesMax int) ([]byte, error) {
	w := avroWalk{textEnd: bytesMax}
	w.begin(value)
	text, ok := w.json(nil, a.root, 0)
	switch {
	case len(text) > bytesMax:
		return nil, tooMuchText(bytesMax)
	case !ok:
		return nil, errors.New(w.reason())
	case w.i < len(value):
		return nil, fmt.Errorf("%d bytes after the value: it was not written with this schema", len(value)-w.i)
	}
	return text, nil
}

func tooMuchText(bytesMax int) error { return fmt.Errorf("its JSON has more than %d bytes", bytesMax) }

// shownBytesPerMessage limits the messages in a value by the limit for its text. Each takes a few
// hundred bytes of memory, although it can be as short as {}.
const shownBytesPerMessage = 64

// ProtobufText returns a message in the binary form of Protocol Buffers as JSON of at most bytesMax
// bytes, with the field names of the schema.
func ProtobufText(m protoreflect.MessageDescriptor, value []byte, bytesMax int) ([]byte, error) {
	size := jsonSize{}
	if !size.message(value, m, 0) || size.bytes > bytesMax {
		return nil, tooMuchText(bytesMax)
	}
	if most := bytesMax / shownBytesPerMessage; size.messages > most {
		return nil, fmt.Errorf("it has more than %d messages", most)
	}
	read := dynamicpb.NewMessage(m)
	if err := (proto.UnmarshalOptions{RecursionLimit: nestingMax}).Unmarshal(value, read); err != nil {
		return nil, fmt.Errorf("it is no valid %.200s", m.FullName())
	}
	text, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(read)
	if err != nil {
		return nil, err
	}
	var compact bytes.Buffer
	if err := json.Compact(&compact, text); err != nil {
		return nil, err
	}
	if compact.Len() > bytesMax {
		return nil, tooMuchText(bytesMax)
	}
	return compact.Bytes(), nil
}
