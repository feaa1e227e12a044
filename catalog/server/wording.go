package server

import (
	"errors"
	"fmt"

	"tidewater/catalog"
)

// The specification fixes the status and the type of an error, but not its message. Clients and
// Iceberg's compatibility kit match the messages of Iceberg's Java library all the same. So the
// answers over HTTP begin with those words.

var (
	errNoView = errors.New("view does not exist")
	// errInvalidView: Iceberg's library refuses the view that a request describes.
	errInvalidView = errors.New("invalid view")
)

// publicError is an error with a text of its own for HTTP clients.
type publicError struct {
	error
	answer string
}

func (w publicError) Unwrap() error { return w.error }

// kind says what a name in a namespace stands for. Tables and views share their names.
type kind string

const (
	aTable kind = "Table"
	aView  kind = "View"
)

// missing returns the error for a name that has no table, or no view.
func (k kind) missing(ident catalog.Ident) error {
	cause := catalog.ErrNoTable
	if k == aView {
		cause = errNoView
	}
	return publicError{fmt.Errorf("%w: %s", cause, ident), fmt.Sprintf("%s does not exist: %s", k, ident)}
}

// taken returns the error for a name that is wanted for k, and that holder has.
func (k kind) taken(ident catalog.Ident, holder kind) error {
	err := fmt.Errorf("%w: table %s", catalog.ErrExists, ident)
	if holder == aView {
		err = fmt.Errorf("%w: %s; drop or rename the view", catalog.ErrView, ident)
	}
	if holder != k {
		return publicError{err, fmt.Sprintf("%s with same name already exists: %s", holder, ident)}
	}
	return publicError{err, fmt.Sprintf("%s already exists: %s", k, ident)}
}

// renameRefused rewords the error of a rename whose new name is taken, and returns other errors.
func renameRefused(from, to catalog.Ident, err error) error {
	holder := aTable
	if errors.Is(err, catalog.ErrView) {
		holder, err = aView, fmt.Errorf("%w: %w", catalog.ErrExists, err)
	} else if !errors.Is(err, catalog.ErrExists) {
		return err
	}
	return publicError{err, fmt.Sprintf("Cannot rename %s to %s. %s already exists", from, to, holder)}
}

func noNamespace(n catalog.Namespace) error {
	return publicError{fmt.Errorf("%w: %s", catalog.ErrNoNamespace, n), fmt.Sprintf("Namespace does not exist: %s", n)}
}

func namespaceExists(n catalog.Namespace) error {
	return publicError{fmt.Errorf("%w: namespace %s", catalog.ErrExists, n), fmt.Sprintf("Namespace already exists: %s", n)}
}

// unmetWords say, by the type of a requirement, what has happened if it is not met.
var unmetWords = map[string]string{
	"assert-create":                     "table already exists",
	"assert-table-uuid":                 "UUID does not match",
	"assert-view-uuid":                  "view UUID does not match",
	"assert-ref-snapshot-id":            "branch or tag has changed",
	"assert-last-assigned-field-id":     "last assigned field id changed",
	"assert-current-schema-id":          "current schema changed",
	"assert-last-assigned-partition-id": "last assigned partition id changed",
	"assert-default-spec-id":            "default partition spec changed",
	"assert-default-sort-order-id":      "default sort order changed",
}

// unmet returns the error for a requirement of a commit that is not met.
func unmet(requirement string, cause error) error {
	return publicError{fmt.Errorf("%w: %s: %w", catalog.ErrConflict, requirement, cause),
		fmt.Sprintf("Requirement failed: %s: %s: %v", unmetWords[requirement], requirement, cause)}
}
