package serde

import (
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"github.com/google/uuid"
	"google.golang.org/protobuf/reflect/protoreflect"

	"tidewater/internal/record"
	"tidewater/schema/language"
)

// Confluent's serializers name the schema of a key or value in one of two forms:
//
//	0, then an id of 4 bytes (big-endian)
//	1, then a GUID of 16 bytes
//
// They write that either before the payload, or to a header of the record. For Protocol Buffers,
// message indexes follow it, which select a message of the schema.

// The record headers that can name the schema of the key and of the value.
const (
	KeyHeader   = "__key_schema_id"
	ValueHeader = "__value_schema_id"
)

// The first byte and the length of the two forms.
const (
	idMagic, idBytes     = 0, 1 + 4
	guidMagic, guidBytes = 1, 1 + 16
)

// Ref names a schema of the registry: by GUID if ByGUID is set, and otherwise by ID.
type Ref struct {
	ID     int32
	GUID   uuid.UUID
	ByGUID bool
}

// String returns the id or the GUID.
func (r Ref) String() string {
	if r.ByGUID {
		return r.GUID.String()
	}
	return strconv.Itoa(int(r.ID))
}

// Path returns the schema's path in the registry's API.
func (r Ref) Path() string {
	if r.ByGUID {
		return "/schemas/guids/" + r.String()
	}
	return "/schemas/ids/" + r.String()
}

// CutRef parses the schema id or GUID at the start of b, and returns the bytes after it. No JSON
// text begins like one, but other binary data can. Callers that have a record use Key or Value,
// which also read its headers.
func CutRef(b []byte) (ref Ref, rest []byte, ok bool) {
	switch {
	case len(b) >= idBytes && b[0] == idMagic:
		return Ref{ID: int32(binary.BigEndian.Uint32(b[1:]))}, b[idBytes:], true
	case len(b) >= guidBytes && b[0] == guidMagic:
		return Ref{GUID: uuid.UUID(b[1:]), ByGUID: true}, b[guidBytes:], true
	}
	return Ref{}, nil, false
}

// AppendID appends the prefix that names a schema by its id.
func AppendID(dst []byte, id int32) []byte {
	return binary.BigEndian.AppendUint32(append(dst, idMagic), uint32(id))
}

// Encoded is a key or value as a record has it.
type Encoded struct {
	// Data is the whole key or value, with its prefix. It is nil for Kafka's null.
	Data []byte
	// Header is the value of its KeyHeader or ValueHeader, or nil.
	Header []byte
}

// Key returns the key of a record.
func Key(r *record.Record) Encoded { return Encoded{r.Key, LastHeader(r, KeyHeader)} }

// Value returns the value of a record.
func Value(r *record.Record) Encoded { return Encoded{r.Value, LastHeader(r, ValueHeader)} }

// LastHeader returns the last header of that name that is not null, or nil.
func LastHeader(r *record.Record, name string) []byte {
	for i := len(r.Headers) - 1; i >= 0; i-- {
		if h := &r.Headers[i]; h.Key == name && h.Value != nil {
			return h.Value
		}
	}
	return nil
}

// HasSchema reports whether the key or value claims to have a schema of the registry. If so, it
// must not be read in another way, even if Ref fails. A null has no schema, whatever the headers
// say.
func (e Encoded) HasSchema() bool {
	if e.Header != nil {
		return e.Data != nil
	}
	_, _, ok := CutRef(e.Data)
	return ok
}

// Ref returns the schema of a key or value that is not null. A header takes precedence over a
// prefix, as in Confluent's deserializers. ok is false if the one that counts names no schema.
func (e Encoded) Ref() (ref Ref, ok bool) {
	ref, _, ok = CutRef(e.naming())
	return ref, ok
}

// naming returns the bytes that must begin with the id or GUID.
func (e Encoded) naming() []byte {
	if e.Header != nil {
		return e.Header
	}
	return e.Data
}

var (
	errIndexes     = errors.New("the value does not name its message, as serializers of a schema registry do")
	errHeaderBytes = errors.New("the header that names the schema has surplus bytes")
)

// Payload returns the data that the schema describes, which is the end of e.Data. Ref must have
// succeeded, and l is the language of that schema. indexes are only set for Protocol Buffers.
func (e Encoded) Payload(l language.Name) (indexes MessageIndexes, payload []byte, err error) {
	_, payload, _ = CutRef(e.naming())
	var inHeader []byte // what follows the id or GUID there
	if e.Header != nil {
		inHeader, payload = payload, e.Data
	}
	switch {
	case l != language.Protobuf:
	case len(inHeader) > 0:
		indexes, inHeader, err = cutIndexes(inHeader)
	default:
		indexes, payload, err = cutIndexes(payload)
	}
	// Readers would differ in whether these bytes are the start of the payload.
	if len(inHeader) > 0 {
		return nil, nil, errHeaderBytes
	}
	return indexes, payload, err
}

// MessageIndexes select a message of a schema in Protocol Buffers. They are zigzag varints: a
// count, and then an index for each level of nesting. A single 0 selects the first message.
type MessageIndexes []byte

// indexesMax limits how deep a message may be nested in others.
const indexesMax = 100

func cutIndexes(b []byte) (indexes MessageIndexes, rest []byte, err error) {
	count, at := binary.Varint(b)
	if at <= 0 || count < 0 || count > indexesMax {
		return nil, nil, errIndexes
	}
	for range count {
		_, n := binary.Varint(b[at:])
		if n <= 0 {
			return nil, nil, errIndexes
		}
		at += n
	}
	return b[:at], b[at:], nil
}

// ErrNoMessage means that message indexes lead to no message of their schema.
var ErrNoMessage = errors.New("it has no message")

// Message returns the message of a file that the indexes select.
func (m MessageIndexes) Message(file protoreflect.FileDescriptor) (found protoreflect.MessageDescriptor, _ error) {
	count, at := binary.Varint(m)
	path, within := make([]int64, 0, 8), file.Messages()
	for range max(count, 1) {
		i, n := binary.Varint(m[at:]) // 0 if no index follows the count
		if path = append(path, i); i < 0 || i >= int64(within.Len()) {
			return nil, fmt.Errorf("%w %v", ErrNoMessage, slices.Clone(path)) // path stays on the stack
		}
		found = within.Get(int(i))
		at, within = at+n, found.Messages()
	}
	return found, nil
}
