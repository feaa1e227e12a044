// Package avro is Avro for the schema registry. It checks defaults and compares schemas itself: the
// library does both with work that can grow exponentially with the text.
package avro

import (
	"fmt"

	"github.com/twmb/avro"

	"tidewater/internal/avroschema"
	"tidewater/schema/language"
)

// Schema is an Avro schema.
type Schema struct {
	text, normal string
	read         *avro.Schema // without defaults
	root         *node
}

// Parse implements language.Parser.
func Parse(text string, references []language.Source) (language.Schema, error) {
	sources := make([]avroschema.Source, len(references))
	for i, r := range references {
		sources[i] = avroschema.Source(r)
	}
	read, err := avroschema.Parse(text, sources)
	if err != nil {
		return nil, err
	}
	s := &Schema{read: read}
	var records []*node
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

// JSON implements language.Shown.
func (s *Schema) JSON(value []byte) ([]byte, error) {
	var v any
	rest, err := s.read.Decode(value, &v)
	if err == nil && len(rest) > 0 {
		err = fmt.Errorf("%d unexpected bytes follow the value", len(rest))
	}
	if err != nil {
		return nil, err
	}
	return s.read.EncodeJSON(v)
}
