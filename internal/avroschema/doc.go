// Package avroschema reads Avro schemas that anybody may have written, in memory and time that grow
// with their text.
//
// The Avro library does more than that. While it reads a schema it encodes the default of each
// field, and a record's default contains those of its own fields: 16 records that each use the
// previous one twice have a default of 65,536 times the innermost one. It also reads each
// referenced schema together with all that this one refers to. A schema of a few kilobytes can so
// end the process, and each process after it that reads the same schema.
//
//	texts ▸ JSON ▸ defaults become properties, references become definitions ▸ one text ▸ library ▸ *avro.Schema
//
// Parse therefore passes the library one text without defaults. Callers that need the defaults find
// them under DefaultProperty.
//
// There is no state, no goroutine and no lock.
package avroschema
