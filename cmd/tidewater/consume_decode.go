package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sr"

	"tidewater/internal/locate"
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
	connect func() (*sr.Client, error)
	schemas *serde.Cache
	// unknown has the ids without a schema. A binary number can look like an id.
	unknown map[serde.Ref]bool
}

// unknownIDsMax is how many ids without a schema are remembered.
const unknownIDsMax = 10_000

// newRecordDecoder returns a decoder that looks for the registry at the first record with a schema.
func newRecordDecoder(c *cobra.Command) *recordDecoder {
	connect := sync.OnceValues(func() (*sr.Client, error) { return registryClient(c) })
	return &recordDecoder{connect: connect, schemas: serde.NewCache(time.Now, schema.AnswerBytesMax), unknown: map[serde.Ref]bool{}}
}

// record replaces a record's key and value by JSON. If one cannot be decoded, it stays as it is,
// with a warning. If the registry does not answer, it returns an error.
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
		client, err := d.connect()
		if errors.Is(err, locate.ErrNone) || d.unknown[ref] {
			return e.Data, nil
		}
		if err == nil {
			known.Schema, err = d.schemas.Load(ctx, registryOf(client), ref)
		}
		if errors.Is(err, serde.ErrNoSchema) && len(d.unknown) < unknownIDsMax {
			d.unknown[ref] = true
		}
		if err != nil {
			return nil, fmt.Errorf("schema %s: %w", ref, err)
		}
	}
	if text, err = known.Schema.AppendJSON(nil, e, serde.Readable, serde.TextBytesMax); err != nil {
		return nil, fmt.Errorf("the value cannot be read with schema %s: %w", ref, err)
	}
	return text, nil
}
