package decode

import (
	"context"
	"errors"
	"fmt"
	"weak"

	"tidewater/schema/language"
	"tidewater/schema/serde"
)

// Lookup returns a schema of the registry. It should have a cache. Its error is shown to the
// person.
type Lookup func(ctx context.Context, ref serde.Ref) (*serde.Schema, error)

const (
	// knownMax limits the results that a Decoder remembers.
	knownMax = 4096
	// missesMax limits the lookups of one Decoder that fail. Any bytes that begin with zero look
	// like a schema ID, and must not cause a request to the registry each.
	missesMax = 256
)

var schemaFormats = map[language.Name]Format{language.Avro: Avro, language.Protobuf: Protobuf, language.JSON: JSONSchema}

// schemaLookups remembers the results of a Decoder's lookups.
type schemaLookups struct {
	lookup Lookup
	known  map[serde.Ref]lookupResult
	misses int
}

type lookupResult struct {
	// A compiled schema can take 250 times its text, and many Decoders can wait. So only the cache
	// keeps a schema in memory.
	schema weak.Pointer[serde.Schema]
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
	r, known := s.known[ref]
	if found := r.schema.Value(); found != nil || r.err != nil {
		return found, r.err
	}
	if !known && s.misses >= missesMax {
		return nil, fmt.Errorf("it was not looked up, because %d other IDs had no schema", missesMax)
	}
	found, err := s.lookup(ctx, ref)
	if err != nil || found.TooLarge != nil {
		s.misses++
	}
	if len(s.known) >= knownMax {
		clear(s.known)
	}
	s.known[ref] = lookupResult{weak.Make(found), err}
	return found, err
}
