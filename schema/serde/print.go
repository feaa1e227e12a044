package serde

import (
	"bytes"
	"errors"
	"fmt"
	"math"
	"strconv"
	"unicode/utf8"

	"tidewater/schema/language"
)

// Style is a way to write a payload as JSON.
type Style uint8

const (
	// Standard is for programs. For Avro it is the JSON encoding of the specification: a value of a
	// union is null or {"type": value}, bytes are a string of the characters 0 to 255, and a logical
	// type is the type below it. Fields of Protocol Buffers have their JSON names.
	Standard Style = iota
	// Readable is for people and their filters. It shows logical types as tables have them, also those
	// of Kafka Connect and Debezium. In Avro, a union is the value itself, bytes are base64, and fields
	// that take no bytes are left out. Fields of Protocol Buffers have the names of the schema.
	Readable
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
