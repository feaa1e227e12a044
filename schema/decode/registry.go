package decode

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"tidewater/iceberg/columns"
	"tidewater/internal/avroschema"
	"tidewater/schema"
	"tidewater/schema/language"
	"tidewater/schema/protobuf"
)

// Lookup returns the schema that the registry has under an ID. Its error is shown to the person.
type Lookup func(ctx context.Context, id int32) (schema.Sources, error)

const (
	prefixBytes = 5
	// schemaBytesMax limits a schema with those that it refers to, as tables do.
	schemaBytesMax = 1 << 20
	// heldBytesMax limits the schemas that a Decoder keeps, by the size of their texts. A compiled
	// schema takes some tens of times more memory.
	heldBytesMax = 2 * schemaBytesMax
	// textBytesPerPart is how much text takes as much memory as a part of a compiled Avro schema.
	textBytesPerPart = 20
	// missesMax limits the lookups of one Decoder that fail. Any bytes that begin with zero look
	// like a schema ID, and must not cause a request to the registry each.
	missesMax = 256
)

func hasSchemaID(b []byte) bool { return len(b) >= prefixBytes && b[0] == 0 }

type schemas struct {
	lookup       Lookup
	known        map[int32]*compiled
	held, misses int
}

// compiled is a schema, or the reason why there is none.
type compiled struct {
	format Format
	json   func(value []byte) ([]byte, error)
	bytes  int
	err    error
}

func (s *schemas) decode(ctx context.Context, b []byte) (Value, error) {
	if !hasSchemaID(b) {
		return Value{}, errors.New("it does not begin with a zero byte and a schema ID")
	}
	id := int32(binary.BigEndian.Uint32(b[1:]))
	c := s.get(ctx, id)
	if c.err != nil {
		return Value{}, fmt.Errorf("it seems to name schema %d: %w", id, c.err)
	}
	text, err := c.json(b[prefixBytes:])
	if err != nil {
		return Value{}, fmt.Errorf("it cannot be read with schema %d: %w", id, err)
	}
	return Value{Format: c.format, Text: string(text), SchemaID: id}, nil
}

func (s *schemas) get(ctx context.Context, id int32) *compiled {
	if c := s.known[id]; c != nil {
		return c
	}
	if s.misses >= missesMax {
		return &compiled{err: fmt.Errorf("it was not looked up, because %d other IDs had no schema", missesMax)}
	}
	sources, err := s.lookup(ctx, id)
	c := &compiled{}
	if err == nil {
		err = c.compile(sources)
	}
	if c.err = err; err != nil {
		s.misses++
	}
	if s.held += c.bytes; s.held > heldBytesMax {
		clear(s.known)
		s.held = c.bytes
	}
	s.known[id] = c
	return c
}

func (c *compiled) compile(s schema.Sources) error {
	size := len(s.Text)
	references := make([]avroschema.Source, len(s.References))
	for i, r := range s.References {
		size += len(r.Text)
		references[i] = avroschema.Source(r)
	}
	if size > schemaBytesMax {
		return fmt.Errorf("the schema has %d bytes, and the limit is %d", size, schemaBytesMax)
	}
	switch s.Language {
	case language.JSON:
		c.format, c.json, c.bytes = JSONSchema, checkJSON, textBytesPerPart
	case language.Avro:
		read, err := columns.CompileAvroText(s.Text, references)
		if err != nil {
			return err
		}
		c.format, c.bytes = Avro, size+read.Parts*textBytesPerPart
		c.json = func(value []byte) ([]byte, error) { return read.JSON(value, TextBytesMax) }
	case language.Protobuf:
		read, err := protobuf.Parse(s.Text, s.References)
		if err != nil {
			return err
		}
		c.format, c.bytes = Protobuf, size
		c.json = func(value []byte) ([]byte, error) {
			message, value, err := protobuf.Message(read, value)
			if err != nil {
				return nil, err
			}
			return columns.ProtobufText(message, value, TextBytesMax)
		}
	default:
		return fmt.Errorf("schemas of type %q are not supported", s.Language)
	}
	return nil
}
