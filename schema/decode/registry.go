package decode

import (
	"context"
	"errors"
	"fmt"

	"tidewater/schema/language"
	"tidewater/schema/serde"
)

// Lookup returns a schema of the registry. Its error is shown to the person.
type Lookup func(ctx context.Context, ref serde.Ref) (*serde.Schema, error)

const (
	// heldBytesMax limits the schemas that a Decoder keeps in memory, by the size of their texts.
	heldBytesMax = 2 * serde.SchemaBytesMax
	// missesMax limits the lookups of one Decoder that fail. Any bytes that begin with zero look
	// like a schema ID, and must not cause a request to the registry each.
	missesMax = 256
)

var schemaFormats = map[language.Name]Format{language.Avro: Avro, language.Protobuf: Protobuf, language.JSON: JSONSchema}

// schemaLookups remembers the results of a Decoder's lookups.
type schemaLookups struct {
	lookup       Lookup
	known        map[serde.Ref]lookupResult
	held, misses int
}

type lookupResult struct {
	schema *serde.Schema
	err    error
}

func (s *schemaLookups) decode(ctx context.Context, e serde.Encoded) (Value, error) {
	ref, named := e.Ref()
	switch {
	case !named && e.Header != nil:
		return Value{}, errors.New("its header does not name a schema")
	case !named:
		return Value{}, errors.New("it does not begin with a zero byte and a schema ID")
	}
	found, err := s.get(ctx, ref)
	if err == nil {
		err = found.PrepareJSON(ctx)
	}
	if err != nil {
		return Value{}, fmt.Errorf("it seems to name schema %s: %w", ref, err)
	}
	text, err := found.AppendJSON(nil, e, serde.Readable, TextBytesMax)
	if err != nil {
		return Value{}, fmt.Errorf("it cannot be read with schema %s: %w", ref, err)
	}
	return Value{Format: schemaFormats[found.Language], Text: string(text), SchemaID: ref.String()}, nil
}

func (s *schemaLookups) get(ctx context.Context, ref serde.Ref) (*serde.Schema, error) {
	if r, ok := s.known[ref]; ok {
		return r.schema, r.err
	}
	if s.misses >= missesMax {
		return nil, fmt.Errorf("it was not looked up, because %d other IDs had no schema", missesMax)
	}
	found, err := s.lookup(ctx, ref)
	if err != nil || found.TooLarge != nil {
		s.misses++
	}
	if s.held += found.Bytes(); s.held > heldBytesMax {
		clear(s.known)
		s.held = found.Bytes()
	}
	s.known[ref] = lookupResult{found, err}
	return found, err
}
