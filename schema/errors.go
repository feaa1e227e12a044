package schema

import "fmt"

// Error is an error answer. The codes are Confluent's, and clients act on them.
type Error struct {
	Code int // HTTP status, or status times 100 and a number
	Text string
}

func (e *Error) Error() string { return e.Text }

// Status is the HTTP status.
func (e *Error) Status() int {
	if e.Code >= 1000 {
		return e.Code / 100
	}
	return e.Code
}

// Codes of errors.
const (
	codeIncompatible      = 409
	codeNoSubject         = 40401
	codeNoVersion         = 40402
	codeNoSchema          = 40403
	codeSubjectDeleted    = 40404
	codeSubjectNotDeleted = 40405
	codeVersionDeleted    = 40406
	codeVersionNotDeleted = 40407
	codeNoConfig          = 40408
	codeNoMode            = 40409
	codeInvalidSchema     = 42201
	codeInvalidVersion    = 42202
	codeInvalidLevel      = 42203
	codeInvalidMode       = 42204
	codeNotPermitted      = 42205
	codeReferenced        = 42206
	codeInvalidSubject    = 42208
	codeTooManyChanges    = 42901
	codeStore             = 50001
	codeNoLeader          = 50003
)

func fault(code int, format string, args ...any) *Error {
	return &Error{Code: code, Text: fmt.Sprintf(format, args...)}
}

func noSubject(name string) *Error { return fault(codeNoSubject, "Subject '%s' not found.", name) }

func noVersion(n int) *Error { return fault(codeNoVersion, "Version %d not found.", n) }
