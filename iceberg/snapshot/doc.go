// Package snapshot loads the Iceberg tables of a topic, and commits snapshots to them. It knows how
// a table changes safely; the packages commit, maintain and history decide what changes, and when.
//
// A Table is one table as of its last load or commit. Tables is the pair that a topic has: its rows
// and its dead letters (tables.go, names.go). There are three ways to make a snapshot:
//
//	Change       adds files and moves the offsets, once, despite conflicts   change.go
//	Overwrite    replaces files or deletes rows of the table as it is        overwrite.go, rewrite.go
//	Table.Child  takes any manifests, as a merge or a copy needs             manifests.go, summary.go
//
// properties.go names what Tidewater stores in a table. docs/formats/table.md has the formats.
// switch.go replaces both tables by those of a rebuild.
//
// Invariants:
//   - A table's Offsets are one property, set in the same commit as the files. A snapshot is "ours"
//     if its summary has their sequence number and hash. The newest one in main's ancestry matches
//     the property, or the table stops (StoppedError) until an operator chooses.
//   - Every commit asserts the table's uuid, main's snapshot and the schema id, and every move of
//     offsets makes a snapshot. So of two writers that start from the same offsets, one wins.
//   - No commit happens before the bucket has its files, which may wait in a tablefs.Batch (Send).
//   - The offsets say which topic owns a table. Its name does not.
//   - No row is copied from a file outside the table's folder (scan.Table.OwnKey).
//
// The package has no goroutine, lock or clock, and a Table is for one caller at a time. After a
// crash all state is read from the catalog. Files that no commit has added are orphans.
package snapshot
