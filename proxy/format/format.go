// Package format converts between the keys and values in HTTP bodies, which are JSON, and their
// bytes in a topic. With a schema, these bytes are what Confluent's serializers write: a zero byte,
// the schema's id, and the data. Package serde reads them.
//
//	json.go     walks JSON without copying it
//	avro.go     writes Avro's binary encoding
//	readable.go encodes what a person has typed, for the commands and the console
//	schemas.go  finds and registers schemas, with the rights of the client
//	held.go     limits the schemas that a client's requests keep in memory
//
// Clients choose schemas and data, so the work for each value is limited, and takes turns with that
// of other clients. Schemas is safe for concurrent use. There are no goroutines.
package format

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"

	"tidewater/internal/guard"
	"tidewater/internal/limit/fair"
	"tidewater/internal/limit/memory"
	"tidewater/proxy/internal/fault"
	"tidewater/proxy/internal/limits"
	"tidewater/schema/serde"
	"tidewater/security/auth"
)

// Format is how a key or value appears in a body. Its value is the word in a media type.
type Format string

// The formats. Only version 3 has String.
const (
	Binary     Format = "binary"
	PlainJSON  Format = "json"
	Avro       Format = "avro"
	JSONSchema Format = "jsonschema"
	Protobuf   Format = "protobuf"
	String     Format = "string"
)

// Embedded returns the formats of version 2.
func Embedded() []Format { return []Format{Binary, PlainJSON, Avro, JSONSchema, Protobuf} }

// HasSchema reports whether the format uses the schema registry.
func (f Format) HasSchema() bool { return f == Avro || f == JSONSchema || f == Protobuf }

// MediaType returns the media type of a body with records in this format.
func (f Format) MediaType() string { return "application/vnd.kafka." + string(f) + ".v2+json" }

// The limits of one key or value with a schema: its bytes, its fields and items, and their nesting.
const valueBytesMax, partsMax, depthMax = 2 << 20, 100_000, 100

var (
	errLimits = fmt.Errorf("it has more than %d bytes, %d fields and items, or %d levels", valueBytesMax, partsMax, depthMax)
	// ErrTooLarge says that the JSON of a key or value is longer than the caller allows.
	ErrTooLarge = errors.New("too large for the proxy")
)

// Encoder turns JSON into the bytes of a key or value. One for a format without a schema needs only
// its Format. Schemas.Encoder makes the others.
type Encoder struct {
	Format Format
	// ID names the schema. Subject and Version are set if the request has led to them.
	ID, Version int32
	Subject     string

	schema   *serde.Schema
	held     schemaHold
	typ      serde.Type
	schemas  *Schemas
	memory   *memory.Budget
	who      *auth.Client
	notation notation
}

// Encode returns the bytes of a key or value, which may refer to j. JSON's null is Kafka's null.
func (e *Encoder) Encode(ctx context.Context, j JSON) ([]byte, error) {
	if j.IsNull() {
		return nil, nil
	}
	switch e.Format {
	case PlainJSON:
		return j.compact(), nil
	case Binary:
		return Base64(j)
	case String:
		if text, ok := j.Text(); ok {
			return text, nil
		}
		return nil, fault.New(fault.BadData, "want a string")
	}
	if len(j) > largeValueBytes && e.Format != Avro {
		done, err := limits.Turn(ctx, e.schemas.large, e.who)
		if err != nil {
			return nil, err
		}
		defer done()
	}
	done, err := limits.Turn(ctx, e.schemas.work, e.who)
	if err != nil {
		return nil, err
	}
	defer done()
	return e.withSchema(fair.WithClient(ctx, limits.ClientOf(e.who)), j)
}

func (e *Encoder) withSchema(ctx context.Context, j JSON) ([]byte, error) {
	out := serde.AppendID(make([]byte, 0, 6+len(j)), e.ID)
	err := guard.Call(func() error {
		parts, err := j.checkSize()
		if err != nil {
			return err
		}
		if e.Format == Avro {
			parts = 0 // its writer builds no tree
		}
		release, ok := e.memory.ClaimTree(parts)
		if !ok {
			return memory.ErrExhausted
		}
		defer release()
		out, err = e.appendPayload(ctx, out, j)
		return err
	})
	switch {
	case errors.Is(err, memory.ErrExhausted):
		return nil, fault.New(fault.Unavailable, "%v", err)
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case err != nil:
		return nil, fault.New(fault.BadData, "with schema %d: %v", e.ID, err)
	}
	return out, nil
}

// Base64 returns the bytes in a JSON string, and nil for null.
func Base64(j JSON) ([]byte, error) {
	if j.IsNull() {
		return nil, nil
	}
	text, ok := j.Text()
	out, err := base64.StdEncoding.AppendDecode([]byte{}, text)
	if !ok || err != nil {
		return nil, fault.New(fault.BadData, "want a string in base64")
	}
	return out, nil
}

// AppendBase64 is the reverse of Base64.
func AppendBase64(dst, b []byte) []byte {
	if b == nil {
		return append(dst, "null"...)
	}
	return append(base64.StdEncoding.AppendEncode(append(dst, '"'), b), '"')
}

func (e *Encoder) appendPayload(ctx context.Context, dst []byte, j JSON) ([]byte, error) {
	switch e.Format {
	case Avro:
		w := avroWriter{out: dst, notation: e.notation}
		err := w.value(e.typ.Avro, j)
		return w.out, err
	case JSONSchema:
		return append(dst, j.compact()...), e.typ.JSON.Validate(ctx, j)
	}
	// Like Confluent's proxy, this writes the first message of the file. A zero stands for it.
	types, err := e.schema.AnyTypes()
	if err != nil {
		return nil, err
	}
	message := dynamicpb.NewMessage(e.typ.Message)
	if err := (protojson.UnmarshalOptions{Resolver: types}).Unmarshal(j, message); err != nil {
		return nil, err
	}
	return proto.MarshalOptions{Deterministic: true}.MarshalAppend(append(dst, 0), message)
}

// AppendJSON appends a key or value in a format. It returns ErrTooLarge rather than append much
// more than bytesMax.
func (s *Schemas) AppendJSON(ctx context.Context, who *auth.Client, dst []byte, f Format, v serde.Encoded, bytesMax int) ([]byte, error) {
	switch {
	case v.Data == nil:
		return append(dst, "null"...), nil
	case len(v.Data) > bytesMax:
		return nil, ErrTooLarge
	case f == Binary:
		return AppendBase64(dst, v.Data), nil
	case f == PlainJSON:
		j, err := ParseJSON(v.Data)
		if err != nil {
			return nil, fault.New(fault.BadData, "%v", err)
		}
		return append(dst, j...), nil
	}
	ref, named := v.Ref()
	if !named {
		return nil, fault.New(fault.BadData, "it does not name a schema")
	}
	found, err := s.lookUp(ctx, who, ref)
	if err != nil {
		return nil, err
	}
	if has := formatOf[found.Language]; has != f {
		return nil, fault.New(fault.BadData, "its schema has the format %s", has)
	}
	held, err := s.held.hold(who, found)
	if err != nil {
		return nil, err
	}
	done, err := limits.Turn(ctx, s.work, who)
	if err == nil {
		defer done()
		err = s.held.update(held, 0) // as in compile
	}
	defer s.held.release(held) // runs before done, so the next turn counts the compiled schema
	if err != nil {
		return nil, err
	}
	if err := found.PrepareJSON(fair.WithClient(ctx, limits.ClientOf(who))); err != nil {
		return nil, fault.New(fault.Unavailable, "%v", err)
	}
	err = guard.Call(func() (err error) {
		dst, err = found.AppendJSON(dst, v, serde.Standard, min(bytesMax, 2*valueBytesMax))
		return err
	})
	switch {
	case errors.Is(err, serde.ErrTooMuchText):
		return nil, ErrTooLarge
	case err != nil:
		return nil, fault.New(fault.BadData, "%v", err)
	}
	return dst, nil
}
