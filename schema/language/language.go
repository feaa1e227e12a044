// Package language defines the interface between the schema registry and a schema language. Avro,
// JSON Schema and Protocol Buffers each have a package that implements it.
package language

// Name is the name of a language in the API.
type Name string

// The languages, with Confluent's names. The default is Avro.
const (
	Avro     Name = "AVRO"
	JSON     Name = "JSON"
	Protobuf Name = "PROTOBUF"
)

// Source is the text of a referenced schema, with the name that the reference uses.
type Source struct {
	Name string
	Text string
}

// Parser parses a schema. references holds all its direct and indirect references, each after its
// own dependencies. An error explains the problem to the client that sent the schema.
type Parser func(text string, references []Source) (Schema, error)

// Schema is a parsed schema. It is immutable and safe for concurrent use.
type Schema interface {
	// Canonical returns a text that is equal for schemas that differ only in layout, so that they get
	// the same id.
	Canonical() string
	// Normal returns a text that is also equal for schemas that differ in insignificant order, or in
	// the use of fully qualified names.
	Normal() string
	// CanRead returns the reasons why this schema cannot read data written with another schema of the
	// same language. It returns none if it can.
	CanRead(written Schema) []Reason
}

// Serialized is a Schema with a second form, which clients request with format=serialized.
type Serialized interface {
	Serialized() (string, error)
}

// Reason is one incompatibility between two schemas.
type Reason struct {
	Kind string // Confluent's name, such as READER_FIELD_MISSING_DEFAULT_VALUE
	Path string // where in the schema, such as /fields/1
	Text string // human-readable description
}
