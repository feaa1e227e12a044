// Package verify checks that a topic's table matches its log. Every committed data record below the
// table's offsets must appear exactly once, in either the table or the dead-letter table, with the
// values from the log. The tables must contain nothing else (invariant 7).
//
//	log   --Records--> columns.Builder -canonical columns--> row hash --.
//	                                                                     compare per window of offsets
//	table --scan-----> Arrow ---------canonical columns--> row hash --'
//
// Row hashes are summed per window of offsets, and the sum does not depend on order. So the check
// needs about 90 bytes of memory per WindowOffsets offsets, and one pass over each side if they
// agree. Windows that differ are read again, row by row, to report the first differences.
//
// Two sides are equal if a query cannot distinguish them. Row order is ignored, because engines
// reorder rows when they compact a table. Numbers and bounds are compared as numbers, not as bytes.
//
// A query can be wrong even if the rows are correct, because engines use manifests to skip files
// and to count rows. So the same pass checks each file against its manifest and the manifest list:
// table partition, column bounds, counts and size. It also checks each data file's row group
// statistics against its values, and its logical types against the table. Counts are not compared
// if the table has delete files.
//
// In mode json, the expected values are computed from the log with the topic's current schema. Rows
// older than that schema get two exceptions: a column or nested field that was added later may be
// null, and an earlier schema may have decided differently between row and dead letter. Columns
// that were removed from the schema are not compared. In mode value_schema_id_prefix, each value is
// decoded with its own schema from the registry.
//
// In mode auto, each field must be in its column or in kafka_overflow. [] and {} equal null there,
// because a row may be older than their column. kafka_key_fields is compared where it is not null.
// A row from before a change of the mode or of the fixed types may lack fields, or have them in
// other columns. It then counts as unchecked (snapshot.PropertySettings).
//
// In a table with one row per key, a record must have a row only if it is the last of its key, and
// no key may have two (keys.go).
//
// The check runs in its caller's goroutine and changes nothing. It may run concurrently with a
// committer, because it reads one snapshot of each table.
package verify
