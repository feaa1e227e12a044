package peer

import (
	"context"
	"errors"
	"fmt"

	"tidewater/internal/phrase"
)

// Method identifies what a call or a stream requests. The package that handles a method declares
// its number; 0 is none.
type Method uint16

// Code identifies an error on which a caller on another broker can act.
type Code uint16

// Codes below CodeOwn belong to this package. Packages with methods count from CodeOwn on, each in
// a range of its own.
const (
	CodeFailed        Code = 1 // the handler returned an error without a code
	CodeUnknownMethod Code = 2 // the broker has no handler for the method
	CodeBusy          Code = 3 // too many calls, or still starting; nothing was done, retriable
	CodeCanceled      Code = 4 // the handler's context was canceled
	CodeDeadline      Code = 5 // the caller's deadline passed before the handler was done
	CodeTooLarge      Code = 6 // request or answer is too large for a frame
	CodeWrongCluster  Code = 10
	CodeWrongNode     Code = 11
	CodeVersion       Code = 12 // no common version of the connection
	CodeNotBroker     Code = 13 // the dialer did not prove that it is a broker
	CodeOwn           Code = 100
)

// Error is an error that is sent to the caller. A handler returns one, wrapped or not, and the
// caller gets an Error with the same code and the whole text. errors.Is matches two with equal
// codes. So a package declares var ErrX = &peer.Error{Code: peer.CodeOwn + n, Text: "..."} for both
// ends.
type Error struct {
	Code Code
	Text string
}

func (e *Error) Error() string {
	if e.Text == "" {
		return fmt.Sprintf("peer error %d", e.Code)
	}
	return e.Text
}

// Is matches errors with the same code, and the errors of a context with their codes.
func (e *Error) Is(target error) bool {
	switch e.Code {
	case CodeDeadline:
		if target == context.DeadlineExceeded {
			return true
		}
	case CodeCanceled:
		if target == context.Canceled {
			return true
		}
	}
	t, ok := target.(*Error)
	return ok && t.Code == e.Code
}

// The errors that callers distinguish.
var (
	// ErrDown: there is no connection; nothing was sent. Retriable.
	ErrDown = errors.New("peer is not connected")
	// ErrLost: the connection ended before the answer arrived. The handler may have run or not.
	ErrLost = errors.New("connection to peer was lost")
	// ErrStalled: the other end of a stream made no progress. Retriable, maybe with another broker.
	ErrStalled = errors.New("stream stands still")
	// ErrClosed: this Network is closed.
	ErrClosed = errors.New("network is closed")
	// ErrBusy: too many calls at once, on this end or the other, or the other broker is still
	// starting. Nothing was done.
	ErrBusy = &Error{Code: CodeBusy, Text: "too many calls at once"}
	// ErrUnknownMethod: the other broker has no handler for the method.
	ErrUnknownMethod = &Error{Code: CodeUnknownMethod, Text: "unknown method"}
	// ErrTooLarge: request or answer is too large for a frame.
	ErrTooLarge = &Error{Code: CodeTooLarge, Text: "too large for a frame"}
	// ErrWrongCluster, ErrWrongNode, ErrVersion: the broker at the address is not the expected one, or
	// the two have no common version.
	ErrWrongCluster = &Error{Code: CodeWrongCluster, Text: "broker belongs to another cluster"}
	ErrWrongNode    = &Error{Code: CodeWrongNode, Text: "broker has another node id"}
	ErrVersion      = &Error{Code: CodeVersion, Text: "no common protocol version"}
	// errFormat: no broker sends these bytes. The connection ends.
	errFormat = errors.New("malformed bytes from peer")
)

// travel converts a handler's error to the form that is sent.
func travel(err error) *Error {
	var e *Error
	switch {
	case errors.As(err, &e) && e.Code != 0:
		return &Error{e.Code, phrase.Message(err.Error())}
	case errors.Is(err, context.DeadlineExceeded):
		return &Error{CodeDeadline, phrase.Message(err.Error())}
	case errors.Is(err, context.Canceled):
		return &Error{CodeCanceled, phrase.Message(err.Error())}
	}
	return &Error{CodeFailed, phrase.Message(err.Error())}
}
