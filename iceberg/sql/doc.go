// Package sql reads a topic's table inside a broker, within hard limits. Run answers a small
// subset of SQL, List pages through the data files, and an Index tells a search of the topic which
// records it need not read. docs/console.md has the language, and docs/decisions/0034 the reasons.
//
//	text ▸ syntax ▸ bind ▸ plan ▸ manifests ▸ footers ▸ needed columns ▸ condition ▸ groups ▸ top rows
//	                                 └─ statistics skip files and row groups
//
// Invariants:
//   - An answer is complete and right, or there is an error. A limit never shortens an aggregate.
//   - Only data files that a committer wrote for this table are opened. An engine's file can need
//     any amount of memory. A query that needs one, or a file with deleted rows, is refused.
//   - Columns are found by field id, so renamed, added and widened columns read as in any engine.
//   - Values compare as in DuckDB: exact numbers exactly, text by its bytes, NaN above all numbers.
//
// Everything runs in the caller's goroutine, and nothing is kept between calls. The caller checks
// the ACLs, limits how many queries run at once, and limits their time with the context.
package sql
