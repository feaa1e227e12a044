package main

import (
	"context"
	"errors"
	"net/http"

	"github.com/twmb/franz-go/pkg/sr"
)

func (s *session) subjectExists(ctx context.Context, subject string) (bool, error) {
	_, err := s.registry.SubjectVersions(ctx, subject)
	if registryStatus(err) == http.StatusNotFound {
		return false, nil
	}
	return err == nil, err
}

// applySchema registers the resource's schema, unless the subject has it already.
func (s *session) applySchema(ctx context.Context, subject string, r *Schema) error {
	schema := sr.Schema{Schema: r.Spec.Schema}
	if err := schema.Type.UnmarshalText([]byte(r.Spec.Type)); err != nil {
		return invalid("spec.type: %v", err)
	}
	for _, reference := range r.Spec.References {
		schema.References = append(schema.References, sr.SchemaReference(reference))
	}
	// The level comes first, because the new schema may need it.
	if r.Spec.Compatibility != "" {
		var level sr.CompatibilityLevel
		if err := level.UnmarshalText([]byte(r.Spec.Compatibility)); err != nil {
			return invalid("spec.compatibility: %v", err)
		}
		if now := s.registry.Compatibility(ctx, subject)[0]; now.Err != nil || now.Level != level {
			if err := s.registry.SetCompatibility(ctx, sr.SetCompatibility{Level: level}, subject)[0].Err; err != nil {
				return err
			}
		}
	}
	found, err := s.registry.LookupSchema(ctx, subject, schema)
	if registryStatus(err) == http.StatusNotFound {
		found, err = s.registry.CreateSchema(ctx, subject, schema)
	}
	switch registryStatus(err) {
	case http.StatusConflict:
		return invalid("spec.schema: make it compatible with the earlier versions, or change spec.compatibility: %v", err)
	case http.StatusUnprocessableEntity:
		return invalid("spec.schema: %v", err)
	}
	if err == nil {
		r.Status.SchemaID = found.ID
	}
	return err
}

// deleteSchema deletes a subject softly, so that consumers can still read records with its schemas.
func (s *session) deleteSchema(ctx context.Context, subject string) error {
	if _, err := s.registry.DeleteSubject(ctx, subject, sr.SoftDelete); registryStatus(err) != http.StatusNotFound {
		return err
	}
	return nil
}

// registryStatus returns the HTTP status of an error of the registry, and 0 for all others.
func registryStatus(err error) int {
	if answer := (*sr.ResponseError)(nil); errors.As(err, &answer) {
		return answer.StatusCode
	}
	return 0
}
