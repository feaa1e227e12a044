package main

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"

	"tidewater/internal/locate"
	"tidewater/proxy/format"
	"tidewater/schema"
	"tidewater/schema/serde"
)

// lineEncoder encodes the keys or the values of produce. The zero value leaves them as they are.
type lineEncoder struct {
	schema *format.ReadableEncoder
}

// errSchemaLoad means that the id of the schema is known. Consumers expect records with it.
var errSchemaLoad = errors.New("cannot load the schema")

// newLineEncoder returns the encoder that a flag chooses. Without the flag, that is the latest
// schema of a subject, if the cluster has one.
func newLineEncoder(c *cobra.Command, k *kgo.Client, flag, subject string) (e lineEncoder, err error) {
	choice := c.Flag(flag).Value.String()
	switch choice {
	case "none":
	case "":
		e.schema, err = schemaEncoder(c, subject)
		known := errors.Is(err, errSchemaLoad)
		switch {
		case err == nil, !known && (errors.Is(err, format.ErrNoSubject) || errors.Is(err, locate.ErrNone)):
		case !known && errors.Is(err, format.ErrSchemasDenied):
			fmt.Fprintf(c.ErrOrStderr(), "sending text as it is: a schema needs Read on topic _schemas (--%s none hides this)\n", flag)
		case known || !topicIsMissing(c.Context(), k, schema.Topic):
			// The topic may have a schema, and plain text would then stop its consumers.
			return e, fmt.Errorf("nothing was sent: %w (--%s none sends the text without a schema)", err, flag)
		}
	default:
		if e.schema, err = schemaEncoder(c, choice); err != nil {
			return e, fmt.Errorf("--%s: %w (want a subject or an id from 'tidewater schema list', or none)", flag, err)
		}
	}
	return e, nil
}

// schemaEncoder returns the encoder for the id of a schema, or for the latest schema of a subject.
func schemaEncoder(c *cobra.Command, choice string) (*format.ReadableEncoder, error) {
	client, err := registryClient(c)
	if err != nil {
		return nil, err
	}
	number, err := strconv.ParseInt(choice, 10, 32)
	id := int32(number)
	if err != nil {
		if id, err = format.LatestID(c.Context(), registryOf(client), choice); err != nil {
			return nil, fmt.Errorf("subject %s: %w", choice, err)
		}
		fmt.Fprintf(c.ErrOrStderr(), "encoding JSON with schema %d, the latest of %s\n", id, choice)
	}
	encoder, err := format.NewReadableEncoder(c.Context(), registryOf(client), serde.NewCache(time.Now, schema.AnswerBytesMax), id, nil)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errSchemaLoad, err)
	}
	return encoder, nil
}

// encode leaves a null as it is, and also bytes that begin with the id of a schema.
func (e lineEncoder) encode(ctx context.Context, text []byte) ([]byte, error) {
	if e.schema == nil || text == nil || (serde.Encoded{Data: text}).HasSchema() {
		return text, nil
	}
	return e.schema.Encode(ctx, text)
}
