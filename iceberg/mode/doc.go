// Package mode says how the records of a topic become rows of its table (topic property
// tidewater.iceberg.mode). Each mode is a type in a file of its own that implements Mode. New is
// the only place that chooses one.
//
//	topic's settings --New--> Mode --Columns--> iceberg/commit: creates the table, adapts its schema
//	                            '---NewRows---> iceberg/translate: record ▸ row, or a dead letter
//	                                            iceberg/verify: the row that the table must have
//
//	auto                    each value decides how it is read        auto.go, keys.go
//	key_value               the value is one column of bytes         key_value.go
//	json                    the settings have a JSON Schema          json.go
//	value_schema_id_prefix  each value names its schema              schema_id.go
//
// No mode sees a record that is over a fixed limit (limit.go).
//
// # How to add a mode
//
//  1. Write its type in a new file here. Embed fixedColumns in its Rows if values do not bring
//     columns.
//  2. Add a row to modes in mode.go, which makes the type from the topic's settings.
//  3. Add its name to internal/topicconfig/modes.go: a constant, and a row with the help text and
//     what the mode requires of the settings. That package cannot import this one.
//  4. Describe in docs/formats/table.md how values become columns. Run the tests: one here fails if
//     the two tables differ, others name the reference page that has to be generated again.
//
// Code that writes or verifies tables does not ask which mode a topic has. The check of rights, a
// mount and the advice of the console do: search for UsesRegistry and topicconfig.ModeAuto.
//
// Everything here runs in its caller's goroutine, without a clock. Rows belong to one caller at a
// time and live for one round of translation. The only call to another system is the one to the
// schema registry (Schemas). Nothing survives a crash, and nothing needs to.
package mode
