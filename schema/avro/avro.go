// Package avro is Avro for the schema registry. It checks defaults and compares schemas itself: the
// library does both with work that can grow exponentially with the text.
package avro

import (
	"encoding/json"
	"fmt"

	"github.com/twmb/avro"

	"tidewater/internal/avroschema"
	"tidewater/schema/language"
)

// Schema is an Avro schema.
type Schema struct {
	text, normal string
	root         *Type
}

// ParseCodec returns a schema as the Avro library has it, without defaults.
func ParseCodec(text string, references []language.Source) (*avro.Schema, error) {
	sources := make([]avroschema.Source, len(references))
	for i, r := range references {
		sources[i] = avroschema.Source(r)
	}
	return avroschema.Parse(text, sources)
}

// ParseType returns the type of a schema's values. It does not check defaults, which no reader of
// values needs.
func ParseType(text string, references []language.Source) (*Type, error) {
	read, err := ParseCodec(text, references)
	if err != nil {
		return nil, fmt.Errorf("the Avro schema cannot be read: %w", err)
	}
	root, records, err := typesOf(read)
	for _, r := range records {
		for _, f := range r.Fields {
			if text, err := json.Marshal(f.fallback); f.hasDefault && err == nil {
				f.Default = string(text)
			}
			f.fallback = nil // it can take fifty times its text
		}
	}
	return root, err
}

// Parse implements language.Parser.
func Parse(text string, references []language.Source) (language.Schema, error) {
	read, err := ParseCodec(text, references)
	if err != nil {
		return nil, err
	}
	s := &Schema{}
	var records []*Type
	if s.root, records, err = typesOf(read); err != nil {
		return nil, err
	}
	if err := checkDefaults(records); err != nil {
		return nil, err
	}
	if s.text, err = write(text, false); err == nil {
		s.normal, err = write(text, true)
	}
	return s, err
}

// Canonical implements language.Schema. It is the text as Avro's own libraries write it.
func (s *Schema) Canonical() string { return s.text }

// Normal implements language.Schema.
func (s *Schema) Normal() string { return s.normal }

// CanRead implements language.Schema. It returns only the first reason.
func (s *Schema) CanRead(written language.Schema) []language.Reason {
	if reason := compare(s.root, written.(*Schema).root); reason != nil {
		return []language.Reason{*reason}
	}
	return nil
}
