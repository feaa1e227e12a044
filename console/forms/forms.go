// Package forms turns the console's forms for users, ACLs, quotas and policies into requests to the
// Kafka API. It keeps no state, and checks no rights: the client acts as the visitor, so the broker
// that answers checks the ACLs and writes the audit event.
package forms

import (
	"context"
	"net/url"

	"github.com/twmb/franz-go/pkg/kgo"
)

// A Change carries out a posted form.
type Change func(context.Context, *kgo.Client, url.Values) error

// InvalidError says in whole sentences what is wrong in a form. Nothing was changed.
type InvalidError string

func (e InvalidError) Error() string { return string(e) }

// RefusedError is the error of a Kafka response, with the broker's message.
type RefusedError struct {
	Err     error
	Message string
}

func (e *RefusedError) Error() string { return e.Message }

// refused returns nil for nil. message may be nil or empty.
func refused(err error, message *string) error {
	if err == nil || message == nil || *message == "" {
		return err
	}
	return &RefusedError{err, *message}
}
