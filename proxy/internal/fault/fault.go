// Package fault has the errors that the HTTP proxy answers with. Their codes are those of
// Confluent's REST Proxy, because clients act on them. It has no state.
package fault

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"tidewater/broker/loopback"
)

// Code is an HTTP status, or a status times 100 plus a number.
type Code int

// The codes.
const (
	Malformed    Code = 400
	BadRequest   Code = 40002 // Kafka has refused the request
	NoLogin      Code = 40101
	Denied       Code = 40301
	NotFound     Code = 404
	NoTopic      Code = 40401
	NoPartition  Code = 40402
	NoInstance   Code = 40403
	WrongMethod  Code = 405
	Unacceptable Code = 406
	WrongFormat  Code = 40601
	Timeout      Code = 408
	NameTaken    Code = 40902
	IllegalState Code = 40903
	TooLarge     Code = 413
	MediaType    Code = 415
	Invalid      Code = 422
	NoKeySchema  Code = 42201
	NoSchema     Code = 42202 // of the value
	BadData      Code = 42203
	BadOption    Code = 42204
	BadSchema    Code = 42205
	TooMany      Code = 429
	Unavailable  Code = 503
	// Refused and Retriable are codes of single records in the answer to a produce request.
	Refused   Code = 50002
	Retriable Code = 50003
)

// Status returns the HTTP status.
func (c Code) Status() int {
	if c >= 1000 {
		return int(c / 100)
	}
	return int(c)
}

// Error is the body of an answer that is no success.
type Error struct {
	Code    Code   `json:"error_code"`
	Message string `json:"message"`
	// RetryAfter is how long the client has to wait for its quota; 0 if that is not the cause.
	RetryAfter time.Duration `json:"-"`

	kafka error
}

func (e *Error) Error() string { return e.Message }

// Unwrap returns the Kafka error behind e, or nil.
func (e *Error) Unwrap() error { return e.kafka }

// messageBytesMax limits a message, which can quote the request.
const messageBytesMax = 1000

// New returns an error with a formatted message.
func New(code Code, format string, args ...any) *Error {
	message := fmt.Sprintf(format, args...)
	if len(message) > messageBytesMax {
		message = strings.Clone(message[:messageBytesMax])
	}
	return &Error{Code: code, Message: strings.ToValidUTF8(message, "")}
}

// Of returns the answer for any error. One without a code comes from the network or a deadline.
func Of(err error) *Error {
	var e *Error
	var kafka *loopback.Error
	switch {
	case errors.As(err, &e):
		return e
	case errors.As(err, &kafka):
		e = New(codeOf(kafka.Code), "%v", kafka)
		e.kafka = kafka.Code
		return e
	case errors.Is(err, context.DeadlineExceeded):
		return New(Unavailable, "the cluster did not answer in time; try again")
	}
	return New(Unavailable, "%v; try again", err)
}

// Temporary reports whether the same request may succeed later.
func Temporary(err error) bool {
	code := Of(err).Code
	return code == Unavailable || code == TooMany
}

func codeOf(cause *kerr.Error) Code {
	switch cause {
	case kerr.UnknownTopicOrPartition, kerr.UnknownTopicID, kerr.InvalidTopicException:
		return NoTopic
	case kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed, kerr.ClusterAuthorizationFailed:
		return Denied
	case kerr.ThrottlingQuotaExceeded, kerr.GroupMaxSizeReached:
		return TooMany
	case kerr.UnknownMemberID, kerr.StaleMemberEpoch, kerr.FencedMemberEpoch, kerr.IllegalGeneration, kerr.GroupIDNotFound:
		return IllegalState
	case kerr.CorruptMessage:
		return BadRequest
	}
	if cause.Retriable || cause == kerr.UnknownServerError {
		return Unavailable
	}
	return BadRequest
}
