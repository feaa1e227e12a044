// Package language is what the schema registry asks of a language of schemas:
// Avro, JSON Schema and Protocol Buffers have a package each.
package language

// Name is what clients call a language.
type Name string

// The languages, by Confluent's names. A client that says none means Avro.
const (
	Avro     Name = "AVRO"
	JSON     Name = "JSON"
	Protobuf Name = "PROTOBUF"
)

// Source is the text of a schema that another refers to, by the name that it refers to.
type Source struct {
	Name string
	Text string
}

// Parser reads a schema. References are all texts that it needs, those of its references
// included, each after those that it needs itself. An error says what is wrong, for the
// client that gave the schema.
type Parser func(text string, references []Source) (Schema, error)

// Schema is one that was read. It never changes, and may be used by several at a time.
type Schema interface {
	// Canonical is equal for two schemas whose texts differ in layout only: what is
	// registered once has one id.
	Canonical() string
	// Normal is equal for two schemas that mean the same, though written in another order
	// or with names in full.
	Normal() string
	// CanRead tells why data written with a schema of the same language cannot be read with
	// this one, a reason each; none when it can.
	CanRead(written Schema) []Reason
}

// Serialized is a Schema that has a second form, which clients ask for as format=serialized.
type Serialized interface {
	Serialized() (string, error)
}

// Shown is a Schema by which values can be shown to people.
type Shown interface {
	// JSON gives a value, as serializers write it behind the schema's id, in JSON.
	JSON(value []byte) ([]byte, error)
}

// Reason is one way in which data does not fit a schema.
type Reason struct {
	Kind string // by Confluent's names, such as READER_FIELD_MISSING_DEFAULT_VALUE
	Path string // where in the schema, such as /fields/1
	Text string // for people
}
