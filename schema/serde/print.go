package serde

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"strconv"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"

	"tidewater/schema/avro"
	"tidewater/schema/language"
)

// Style is a way to write a payload as JSON.
type Style uint8

const (
	// Standard is for programs. For Avro it is the JSON encoding of the specification: a value of a
	// union is null or {"type": value}, bytes are a string of the characters 0 to 255, and a logical
	// type is the type below it. Fields of Protocol Buffers have their JSON names.
	Standard Style = iota
	// Readable is for people and their filters. In Avro, a union is the value itself, bytes are
	// base64, times are in ISO 8601, and fields that take no bytes are left out. Fields of Protocol
	// Buffers have the names of the schema.
	Readable
	// ReadableConnect is Readable with the logical types of Kafka Connect and Debezium.
	ReadableConnect
)

// TextBytesMax is the highest limit for the JSON of one value. A byte of a payload can stand for a
// name of any length.
const TextBytesMax = 32 << 20

// ErrTooMuchText reports that the JSON of a value is longer than its limit.
var ErrTooMuchText = errors.New("its JSON is too long")

func tooMuchText(bytesMax int) error {
	return fmt.Errorf("%w: it has more than %d bytes", ErrTooMuchText, bytesMax)
}

// AppendJSON appends a key or value that names this schema as JSON. It returns ErrTooMuchText
// rather than make more than bytesMax bytes of Avro or Protocol Buffers.
func (s *Schema) AppendJSON(dst []byte, e Encoded, style Style, bytesMax int) ([]byte, error) {
	indexes, payload, err := e.Payload(s.Language)
	if err != nil {
		return nil, err
	}
	if s.Language == language.JSON { // it needs no compiled schema
		return append(dst, bytes.TrimSpace(payload)...), CheckJSON(payload)
	}
	t, err := s.Type(indexes)
	switch {
	case err != nil:
		return nil, err
	case t.Avro != nil:
		return AppendAvroJSON(dst, t.Avro, payload, style, bytesMax)
	}
	text, err := protobufJSON(t.Message, payload, style, bytesMax)
	return append(dst, text...), err
}

// UnboundedJSON returns a key or value that names this schema as the libraries of Avro and Protocol
// Buffers print it. They limit neither memory nor time, so a broker must not call it.
func (s *Schema) UnboundedJSON(e Encoded) ([]byte, error) {
	indexes, payload, err := e.Payload(s.Language)
	switch {
	case err != nil || s.Language == language.JSON:
		return payload, err
	case s.Language == language.Avro:
		return s.unboundedAvro(payload)
	}
	t, err := s.Type(indexes)
	if err != nil {
		return nil, err
	}
	message := dynamicpb.NewMessage(t.Message)
	if err := proto.Unmarshal(payload, message); err != nil {
		return nil, err
	}
	text, err := protojson.Marshal(message)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer // protojson's white space is not stable
	err = json.Compact(&out, text)
	return out.Bytes(), err
}

func (s *Schema) unboundedAvro(payload []byte) ([]byte, error) {
	decoder, err := s.decoder.get(s, avro.ParseCodec)
	if err != nil {
		return nil, err
	}
	var v any
	rest, err := decoder.Decode(payload, &v)
	if err == nil && len(rest) > 0 {
		err = fmt.Errorf("%d unexpected bytes follow the value", len(rest))
	}
	if err != nil {
		return nil, err
	}
	return decoder.EncodeJSON(v)
}

// AppendQuoted appends a JSON string. Bytes that are not UTF-8 become U+FFFD.
func AppendQuoted(dst []byte, s string) []byte {
	const hex = "0123456789abcdef"
	dst = append(dst, '"')
	for _, r := range s {
		switch {
		case r == '"' || r == '\\':
			dst = append(dst, '\\', byte(r))
		case r < ' ':
			dst = append(dst, '\\', 'u', '0', '0', hex[r>>4], hex[r&15])
		default:
			dst = utf8.AppendRune(dst, r)
		}
	}
	return append(dst, '"')
}

// appendFloat appends a number. JSON has no NaN or infinite numbers, so these are text.
func appendFloat(dst []byte, v float64, bits int) []byte {
	switch {
	case math.IsNaN(v):
		return append(dst, `"NaN"`...)
	case math.IsInf(v, 1):
		return append(dst, `"Infinity"`...)
	case math.IsInf(v, -1):
		return append(dst, `"-Infinity"`...)
	}
	return strconv.AppendFloat(dst, v, 'g', -1, bits)
}
