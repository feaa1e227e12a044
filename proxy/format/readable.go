package format

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"tidewater/internal/limit/memory"
	"tidewater/schema/serde"
)

// ErrNoSubject says that the registry has no schema in a subject.
var ErrNoSubject = errors.New("the subject has no schema")

// ErrSchemasDenied says that the user may not read the registry.
var ErrSchemasDenied = errors.New("the schema registry denies access")

// LatestID returns the id of a subject's latest schema.
func LatestID(ctx context.Context, registry serde.Registry, subject string) (int32, error) {
	a, err := registry(ctx, "/subjects/"+url.PathEscape(subject)+"/versions/latest")
	switch {
	case err != nil:
		return 0, err
	case a.Status == http.StatusNotFound:
		return 0, ErrNoSubject
	case a.Status == http.StatusForbidden:
		return 0, fmt.Errorf("%w: %s", ErrSchemasDenied, a.Message())
	case a.Status != http.StatusOK:
		return 0, fmt.Errorf("the schema registry answers with status %d: %s", a.Status, a.Message())
	}
	var found struct{ ID int32 }
	err = json.Unmarshal(a.Body, &found)
	return found.ID, err
}

// ReadableEncoder encodes the JSON that a person has written, for `tidewater produce` and the
// console. For Avro, a union is its plain value, fields with a default may be missing, times are in
// ISO 8601, and bytes are in base64. The caller checks rights and limits how many run at once.
type ReadableEncoder struct{ e Encoder }

// NewReadableEncoder returns the encoder for the schema with an id. pools may be nil.
func NewReadableEncoder(ctx context.Context, registry serde.Registry, cache *serde.Cache, id int32, pools *memory.Budget) (*ReadableEncoder, error) {
	s, err := cache.Lookup(ctx, registry, serde.Ref{ID: id})
	if err != nil {
		return nil, fmt.Errorf("schema %d: %w", id, err)
	}
	t, err := s.TypeInTurn(ctx, nil)
	if err != nil {
		return nil, fmt.Errorf("schema %d: %w", id, err)
	}
	return &ReadableEncoder{Encoder{Format: formatOf[s.Language], ID: id, schema: s, typ: t, memory: pools, notation: readable}}, nil
}

// Encode returns a key or value as Confluent's serializers write it.
func (r *ReadableEncoder) Encode(ctx context.Context, text []byte) ([]byte, error) {
	j, err := ParseJSON(text)
	if err != nil {
		return nil, fmt.Errorf("schema %d needs JSON: %w", r.e.ID, err)
	}
	return r.e.withSchema(ctx, j)
}
