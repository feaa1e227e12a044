package columns

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	ice "github.com/apache/iceberg-go"
)

// This package keeps a note on some columns: their field (names.go), or the state of a retyping
// (retyping.go). In the schemas that it gets and returns, the note is the column's comment. In a
// table, comments belong to users. So the table stores the notes apart from its schema:
//
//	table's schema, notes --WithNotes--> schema --Evolve--> schema --Notes, WithComments--> table

// noteStarts lists the possible prefixes of a note.
var noteStarts = []string{fieldComment, wholeComment, replacedComment, widerClause, widenedClause, digitsClause, zonedClause}

// cutNote returns the part of a note that names the column's field, if any, and its other clauses.
func cutNote(c *ice.NestedField) (field string, clauses []string) {
	if rest, ok := strings.CutPrefix(c.Doc, fieldComment); ok {
		quoted, _ := strconv.QuotedPrefix(rest)
		field = fieldComment + quoted
	}
	if len(field) == len(c.Doc) {
		return field, nil
	}
	return field, strings.Split(strings.TrimPrefix(c.Doc[len(field):], "; "), "; ")
}

func clausesOf(c *ice.NestedField) []string {
	_, clauses := cutNote(c)
	return clauses
}

func withClause(note, clause string) string { return strings.TrimPrefix(note+"; "+clause, "; ") }

// Notes returns the notes of a schema as a JSON object, by field id.
func Notes(sc *ice.Schema) string {
	notes := map[int]string{}
	eachColumn(sc.Fields(), func(c *ice.NestedField, _ string) {
		if slices.ContainsFunc(noteStarts, func(start string) bool { return strings.HasPrefix(c.Doc, start) }) {
			notes[c.ID] = c.Doc
		}
	})
	text, _ := json.Marshal(notes) // texts never fail
	return string(text)
}

// WithNotes returns a table's schema with a result of Notes in place of its comments. Without such
// a text, the comments are the notes.
func WithNotes(table *ice.Schema, text string) *ice.Schema {
	var notes map[int]string
	if json.Unmarshal([]byte(text), &notes) != nil {
		return table
	}
	fields := table.Fields()
	eachColumn(fields, func(c *ice.NestedField, _ string) { c.Doc = notes[c.ID] })
	return ice.NewSchemaWithIdentifiers(table.ID, table.IdentifierFieldIDs, fields...)
}

// WithComments returns the schema next with the comments that users have written in a table. Other
// columns show their notes. table and text are as for WithNotes.
func WithComments(next, table *ice.Schema, text string) *ice.Schema {
	var notes map[int]string
	if json.Unmarshal([]byte(text), &notes) != nil {
		return next
	}
	// Comments go by name, because a retyping gives a column another id.
	comments := map[string]string{}
	eachColumn(table.Fields(), func(c *ice.NestedField, at string) {
		if c.Doc != notes[c.ID] {
			comments[at+c.Name] = c.Doc
		}
	})
	fields := next.Fields()
	eachColumn(fields, func(c *ice.NestedField, at string) {
		if comment, ok := comments[at+c.Name]; ok {
			c.Doc = comment
		}
	})
	return ice.NewSchemaWithIdentifiers(next.ID, next.IdentifierFieldIDs, fields...)
}

// eachColumn is eachStruct for single fields. fn may change those of Schema.Fields, a deep copy.
func eachColumn(fields []ice.NestedField, fn func(c *ice.NestedField, at string)) {
	eachStruct(&ice.StructType{FieldList: fields}, "", func(fields []ice.NestedField, at string) {
		for i := range fields {
			fn(&fields[i], at)
		}
	})
}
