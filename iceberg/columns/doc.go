// Package columns turns schemas (JSON Schema, Avro, Protocol Buffers) into the columns of a
// topic's table, and values into rows of those columns.
//
//	schema --Compile…--> Type --TableSchema--> Iceberg schema --> the table's creation or Evolve
//	                       |
//	value --Builder (Type bound to the table's schema; a Plan for each schema that values name) --> leaf columns (values, levels)
//
// Package schema/serde reads the single values of JSON and Avro; the walks here store them.
//
// A Builder holds one row group as typed leaf columns with Parquet's definition and repetition
// levels. A compiled plan walks each value once and writes directly to the columns. It builds no
// row or map in between, and allocates nothing per record. If a value turns out not to fit, the
// whole row is removed again. The error names the field and the problem, and the record becomes a
// dead letter.
//
// docs/formats/table.md says which values fit. In short:
//   - The types of the schema and its required fields are checked. Keywords that only restrict
//     values (minimum, pattern, enum …) are not.
//   - Unknown fields are ignored unless additionalProperties is false.
//   - A value that has a field twice does not fit.
//   - null is accepted for fields that are not required.
//
// All value columns of the table are optional, so a schema may add and remove required fields. A
// null value (a tombstone) is a row whose value columns are null.
//
// JSON without a schema brings its own columns (inferred.go), and Kafka Connect's JSON has its
// schema in each value (connect.go). retyping.go plans how a column of doubles replaces one of
// whole numbers.
//
// The package is pure: no goroutine, clock or I/O. A Builder has one caller at a time. Nothing here
// has to survive a crash.
package columns
