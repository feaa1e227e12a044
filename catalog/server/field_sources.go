package server

import (
	"fmt"
	"iter"

	"github.com/apache/iceberg-go"

	"tidewater/catalog"
)

// checkSources refuses partition or sort fields whose source is nested, as Iceberg's specification
// does. The library would copy the whole source for each field. schema may be nil.
func checkSources[F interface{ SourceID() int }](schema *iceberg.Schema, fields iter.Seq2[int, F]) error {
	if schema == nil {
		return nil
	}
	for _, f := range fields {
		source, _ := schema.FindTypeByID(f.SourceID())
		if _, nested := source.(iceberg.NestedType); nested {
			return fmt.Errorf("%w: column %d is a %s: partition and sort by primitive columns", catalog.ErrInvalid, f.SourceID(), source.Type())
		}
	}
	return nil
}
