package catalog

import (
	"fmt"
	"strings"

	"tidewater/internal/tablename"
)

// LevelBytesMax bounds one level of a namespace. Names that the broker derives from a table's name
// are cut to it, too.
const LevelBytesMax = tablename.LevelBytesMax

// Namespace is the path of a namespace, outermost level first. Empty is the root.
type Namespace []string

// Ident names a table.
type Ident struct {
	Namespace Namespace
	Name      string
}

// String joins the levels by dots, for people.
func (n Namespace) String() string { return strings.Join(n, ".") }

// String joins namespace and name by dots, for people.
func (i Ident) String() string {
	if len(i.Namespace) == 0 {
		return i.Name
	}
	return i.Namespace.String() + "." + i.Name
}

// ParseIdent reads "namespace.table", the last dot before the name.
func ParseIdent(s string) (Ident, error) {
	levels := strings.Split(s, ".")
	ident := Ident{Namespace: levels[:len(levels)-1], Name: levels[len(levels)-1]}
	if err := ident.Validate(); err != nil {
		return Ident{}, err
	}
	return ident, nil
}

// Validate checks a namespace other than the root.
func (n Namespace) Validate() error {
	if err := tablename.CheckNamespace(n); err != nil {
		return fmt.Errorf("%w: namespace %.1000q: %w", ErrInvalid, n.String(), err)
	}
	return nil
}

// Validate checks namespace and name.
func (i Ident) Validate() error {
	if err := i.Namespace.Validate(); err != nil {
		return err
	}
	if err := tablename.CheckTable(i.Name); err != nil {
		return fmt.Errorf("%w: table %.1000q: %w", ErrInvalid, i.String(), err)
	}
	return nil
}
