package tables

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"

	"github.com/google/uuid"

	"tidewater/iceberg/mode"
	"tidewater/schema"
	"tidewater/schema/language"
	"tidewater/schema/protobuf"
)

// SourcesPath is where the registry has a schema with the texts that it needs.
func SourcesPath(name mode.SchemaName) string {
	if name.GUID != uuid.Nil {
		return fmt.Sprintf("/schemas/guids/%s/sources", name.GUID)
	}
	return fmt.Sprintf("/schemas/ids/%d/sources", name.ID)
}

// Schemas returns the schema registry as tables use it. ask gets a path from the registry.
func Schemas(ask func(ctx context.Context, path string) (schema.Answer, error)) mode.Schemas {
	return func(ctx context.Context, name mode.SchemaName) (mode.Written, error) {
		a, err := ask(ctx, SourcesPath(name))
		if err != nil {
			return mode.Written{}, err
		}
		if a.Status != http.StatusOK {
			return mode.Written{}, NoSources(a.Status, string(a.Body))
		}
		var got schema.Sources
		if err := json.Unmarshal(a.Body, &got); err != nil {
			return mode.Written{}, fmt.Errorf("read the answer: %w", err)
		}
		return WrittenSchema(&got)
	}
}

// NoSources is the error of mode.Schemas for a registry's answer that reports an error. A registry
// that has a schema, but not what the schema refers to, will not have it later.
func NoSources(status int, text string) error {
	if status == http.StatusNotFound || status == http.StatusUnprocessableEntity {
		return fmt.Errorf("%w: %s", mode.ErrNoSchema, text)
	}
	return fmt.Errorf("it answers %d: %s", status, text)
}

// WrittenSchema turns the registry's answer into what a table's mode reads.
func WrittenSchema(s *schema.Sources) (mode.Written, error) {
	out := mode.Written{Language: string(s.Language), Text: s.Text}
	for _, r := range s.References {
		out.References = append(out.References, r.Text)
	}
	if s.Language != language.Protobuf {
		return out, nil
	}
	read, err := protobuf.Parse(s.Text, s.References)
	if err != nil {
		return mode.Written{}, fmt.Errorf("%w as one that can be read: %w", mode.ErrNoSchema, err)
	}
	out.File = protobuf.File(read)
	return out, nil
}
