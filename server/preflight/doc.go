// Package preflight checks a machine and a bucket before a broker starts on them, for 'tidewater
// check' (docs/operations/check.md). Each function returns findings, and each finding that is not
// OK says what to change.
//
// The checks change no existing data, so they may run next to a broker. They create no data
// directory and take no lock. They write only to a temporary folder in each data directory, and
// below a random name in the bucket's probe/. They remove both.
//
// To add a check, write a function here, and call it in Run.
package preflight

import "fmt"

// Status is the result of one check.
type Status string

// A broker does not start or work with a Failed check. With a Warning it works, but slowly, or not
// for long.
const (
	OK      Status = "ok"
	Warning Status = "warning"
	Failed  Status = "failed"
	Skipped Status = "skipped"
)

// Finding is what one check found.
type Finding struct {
	Check  string
	Status Status
	Detail string
	Remedy string // empty if there is nothing to change
}

func passed(check, format string, args ...any) Finding {
	return Finding{Check: check, Status: OK, Detail: fmt.Sprintf(format, args...)}
}

// or returns f with another status and a remedy if bad is true.
func (f Finding) or(bad bool, status Status, remedy string) Finding {
	if bad {
		f.Status, f.Remedy = status, remedy
	}
	return f
}
