// Package tablename has the rules for the names of tables and namespaces. The catalog and the
// properties of topics both use them, so the cluster accepts no topic whose table the catalog
// refuses.
package tablename

import (
	"errors"
	"fmt"
	"regexp"
	"strings"
)

const (
	// TableBytesMax is Kafka's limit for the name of a topic. With the suffix of its folder in the
	// catalog, such a name has the 255 bytes that file systems allow.
	TableBytesMax = 249
	// LevelBytesMax limits one level of a namespace, and LevelsMax their number.
	LevelBytesMax = 200
	LevelsMax     = 4
	// NewBytesMax limits a whole new namespace, with its dots. The keys of its tables' objects then
	// stay below the 1024 bytes that stores accept.
	NewBytesMax = 400
)

// CatalogAllowed describes the names that IsCatalog accepts.
const CatalogAllowed = "up to 64 letters, digits, _ and -"

var catalogName = regexp.MustCompile(`^[A-Za-z0-9_-]{1,64}$`)

// IsCatalog reports whether an external catalog can have this name.
func IsCatalog(name string) bool { return catalogName.MatchString(name) }

// CheckTable returns an error if no table can have this name.
func CheckTable(name string) error { return check(name, TableBytesMax) }

// CheckNamespace returns an error if no namespace can have these levels.
func CheckNamespace(levels []string) error {
	if len(levels) == 0 {
		return errors.New("a namespace needs at least one level")
	}
	if len(levels) > LevelsMax {
		return fmt.Errorf("a namespace must not have more than %d levels", LevelsMax)
	}
	for _, level := range levels {
		if err := check(level, LevelBytesMax); err != nil {
			return err
		}
	}
	return nil
}

// CheckNewNamespace is CheckNamespace for a name that a user chooses.
func CheckNewNamespace(levels []string) error {
	if err := CheckNamespace(levels); err != nil {
		return err
	}
	if len(strings.Join(levels, ".")) > NewBytesMax {
		return fmt.Errorf("a namespace must not be longer than %d bytes", NewBytesMax)
	}
	return nil
}

func check(name string, bytesMax int) error {
	if name == "" {
		return errors.New("a name must not be empty")
	}
	if len(name) > bytesMax {
		return fmt.Errorf("a name must not be longer than %d bytes", bytesMax)
	}
	for _, r := range name {
		if r < ' ' || r == 0x7f || r == 0xfffd {
			return fmt.Errorf("a name must not contain the character %U", r)
		}
	}
	return nil
}
