package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net/http"
	"net/url"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"tidewater/broker/tables"
	"tidewater/iceberg/mode"
	"tidewater/schema"
	"tidewater/schema/language"
)

// shown makes values readable that name their schema, as serializers of a schema registry
// write them: a zero byte, four with the id, and the value.
type shown struct {
	registry *sr.Client
	known    map[uint32]language.Shown
}

// newShown returns nil if no registry is set.
func newShown(c *cobra.Command) (*shown, error) {
	if addr, err := c.Flags().GetString("registry"); err != nil || addr == "" {
		return nil, err
	}
	registry, err := registryClient(c)
	return &shown{registry: registry, known: map[uint32]language.Shown{}}, err
}

// record replaces a record's key and value by JSON. If one cannot be decoded, it stays as it is,
// with a warning. If the registry does not answer, the command fails.
func (s *shown) record(c *cobra.Command, r *kgo.Record) error {
	if s == nil {
		return nil
	}
	for _, part := range []*[]byte{&r.Key, &r.Value} {
		text, err := s.text(c.Context(), *part)
		if unreached := (*url.Error)(nil); errors.As(err, &unreached) {
			return fmt.Errorf("%w (is the registry running? set its URL with --registry)", err)
		}
		if err != nil {
			fmt.Fprintf(c.ErrOrStderr(), "%d:%d: %v\n", r.Partition, r.Offset, err)
			continue
		}
		*part = text
	}
	return nil
}

// text returns a key or value as JSON. Those without a schema stay as they are.
func (s *shown) text(ctx context.Context, value []byte) ([]byte, error) {
	if len(value) < 5 || value[0] != 0 {
		return value, nil
	}
	id := binary.BigEndian.Uint32(value[1:])
	by := s.known[id]
	if by == nil {
		var err error
		if by, err = s.schema(ctx, id); err != nil {
			return nil, fmt.Errorf("schema %d: %w", id, err)
		}
		s.known[id] = by
	}
	out, err := by.JSON(value[5:])
	if err != nil {
		return nil, fmt.Errorf("the value does not match schema %d: %w", id, err)
	}
	return out, nil
}

func (s *shown) schema(ctx context.Context, id uint32) (language.Shown, error) {
	var found schema.Sources
	if err := s.registry.Do(ctx, http.MethodGet, tables.SourcesPath(mode.SchemaName{ID: int32(id)}), nil, &found); err != nil {
		return nil, err
	}
	parse := schema.Languages()[found.Language]
	if parse == nil {
		return nil, fmt.Errorf("schema type %s is not supported", found.Language)
	}
	read, err := parse(found.Text, found.References)
	if err != nil {
		return nil, err
	}
	return read.(language.Shown), nil
}
