package schema

import (
	"slices"
	"strings"

	"tidewater/schema/language"
)

// Level is a compatibility level. It says with which earlier versions of a subject a new schema is
// compared, and how.
type Level string

// DefaultLevel applies if nothing else was set: consumers are upgraded first.
const DefaultLevel Level = "BACKWARD"

var levels = []Level{"NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE"}

func (l Level) valid() bool { return slices.Contains(levels, l) }

// backward: the new schema can read data that was written with the old one.
func (l Level) backward() bool {
	return strings.HasPrefix(string(l), "BACKWARD") || strings.HasPrefix(string(l), "FULL")
}

// forward: the old schema can read data that is written with the new one.
func (l Level) forward() bool {
	return strings.HasPrefix(string(l), "FORWARD") || strings.HasPrefix(string(l), "FULL")
}

// transitive: the schema is compared with all earlier versions, not only with the newest.
func (l Level) transitive() bool { return strings.HasSuffix(string(l), "_TRANSITIVE") }

// Compare returns why a schema is not compatible with an earlier one of the same language.
func (l Level) Compare(later, earlier language.Schema) (found []language.Reason) {
	if l.backward() {
		found = append(found, later.CanRead(earlier)...)
	}
	if l.forward() {
		found = append(found, earlier.CanRead(later)...)
	}
	return found
}

// Mode restricts what clients may do with a subject.
type Mode string

// The modes. With Import, schemas are registered with ids and versions from another registry.
const (
	ReadWrite        Mode = "READWRITE"
	ReadOnly         Mode = "READONLY"
	ReadOnlyOverride Mode = "READONLY_OVERRIDE" // for all subjects, whatever their own mode is
	Import           Mode = "IMPORT"
)

func (m Mode) valid() bool {
	return slices.Contains([]Mode{ReadWrite, ReadOnly, ReadOnlyOverride, Import}, m)
}
