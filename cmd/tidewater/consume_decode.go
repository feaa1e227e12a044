package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"tidewater/internal/record"
	"tidewater/schema"
	"tidewater/schema/serde"
)

// registryOf returns the registry that a client reaches.
func registryOf(client *sr.Client) serde.Registry {
	return func(ctx context.Context, path string) (schema.Answer, error) {
		var body json.RawMessage
		err := client.Do(ctx, http.MethodGet, path, nil, &body)
		if refused := (*sr.ResponseError)(nil); errors.As(err, &refused) {
			return schema.Answer{Status: refused.StatusCode, Body: refused.Raw}, nil
		}
		return schema.Answer{Status: http.StatusOK, Body: body}, unreached(err)
	}
}

// recordDecoder turns the keys and values that name a schema of the registry into JSON.
type recordDecoder struct {
	registry serde.Registry
	schemas  *serde.Cache
}

// newRecordDecoder returns nil if no registry is set.
func newRecordDecoder(c *cobra.Command) (*recordDecoder, error) {
	if addr, err := c.Flags().GetString("registry"); err != nil || addr == "" {
		return nil, err
	}
	client, err := registryClient(c)
	return &recordDecoder{registry: registryOf(client), schemas: serde.NewCache(time.Now, schema.AnswerBytesMax)}, err
}

// record replaces a record's key and value by JSON. If one cannot be decoded, it stays as it is,
// with a warning. If the registry does not answer, the command fails.
func (d *recordDecoder) record(c *cobra.Command, r *kgo.Record) error {
	if d == nil {
		return nil
	}
	stored := record.Record{Key: r.Key, Value: r.Value}
	for _, h := range r.Headers {
		stored.Headers = append(stored.Headers, record.Header(h))
	}
	decoded := []*[]byte{&r.Key, &r.Value}
	for i, e := range []serde.Encoded{serde.Key(&stored), serde.Value(&stored)} {
		switch text, err := d.text(c.Context(), e); {
		case errors.As(err, new(*url.Error)):
			return err
		case err != nil:
			fmt.Fprintf(c.ErrOrStderr(), "%d:%d: %v\n", r.Partition, r.Offset, err)
		default:
			*decoded[i] = text
		}
	}
	return nil
}

// text returns a key or value as JSON. Those without a schema stay as they are.
func (d *recordDecoder) text(ctx context.Context, e serde.Encoded) (text []byte, err error) {
	if !e.HasSchema() {
		return e.Data, nil
	}
	ref, named := e.Ref()
	if !named {
		return nil, errors.New("the header does not name a schema")
	}
	// A known schema is not asked for again, so a long run outlasts a restart of the registry.
	known, found, _ := d.schemas.Get(serde.CacheKey{Ref: ref})
	if !found {
		if known.Schema, err = d.schemas.Load(ctx, d.registry, ref); err != nil {
			return nil, fmt.Errorf("schema %s: %w", ref, err)
		}
	}
	if text, err = known.Schema.AppendJSON(nil, e, serde.Readable, serde.TextBytesMax); err != nil {
		return nil, fmt.Errorf("the value cannot be read with schema %s: %w", ref, err)
	}
	return text, nil
}
