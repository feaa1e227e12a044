package group

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
)

// refusal is why a request is not done: Kafka's code, and words for a person.
// Nil is none.
type refusal struct {
	code int16
	why  string
}

func refuse(e *kerr.Error, format string, args ...any) *refusal {
	return &refusal{e.Code, fmt.Sprintf(format, args...)}
}

// message returns the words for an answer, null if there are none.
func (r *refusal) message() *string {
	if r.why == "" {
		return nil
	}
	return &r.why
}

// refusalOf returns a code that needs no words, nil for 0.
func refusalOf(code int16) *refusal {
	switch code {
	case 0:
		return nil
	case kerr.GroupAuthorizationFailed.Code, kerr.TopicAuthorizationFailed.Code: // without a message, as in Kafka
		return &refusal{code: code}
	case kerr.InvalidGroupID.Code:
		return refuse(kerr.InvalidGroupID, "The group id is invalid. Use an id of 1 to %d bytes.", idBytesMax)
	}
	why := "unknown"
	if e, ok := kerr.ErrorForCode(code).(*kerr.Error); ok {
		why = e.Description
	}
	return &refusal{code, why}
}
