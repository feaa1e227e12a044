// Package sql answers DuckDB's dialect of SQL on one table. Inside a broker and within hard limits,
// Run answers a query, Preview returns a few rows, List pages through the data files, and an Index
// tells a search of the topic which records it need not read. A Stream answers a query without
// limits, for `tidewater sql`. docs/sql.md has the language, and docs/decisions/0034 the reasons.
//
//	text ▸ syntax ▸ bind ▸ plan ▸ manifests ▸ footers ▸ needed columns ▸ condition ▸ groups ▸ top rows
//	                                 └─ statistics skip files and row groups
//
// Invariants:
//   - An answer is complete and right, or there is an error. A limit never shortens an aggregate.
//   - A broker opens only data files that a committer wrote for this table, and position deletes
//     and deletion vectors in the table's folder. It refuses a query that needs any other file.
//     A Stream reads those through iceberg/scan.
//   - Columns are found by field id, so renamed, added and widened columns read as in any engine.
//   - A query has DuckDB's answer, or is refused. Add each new function to testdata/grammar.txt.
//   - A function checks row.fits before it makes a text much longer than its arguments. Its work is
//     linear in them, or is limited, or ends with row.cancelled.
//
// Everything runs in the caller's goroutine, and nothing is kept between calls. The caller checks
// the ACLs, limits how many queries run at once, and limits their time with the context.
package sql
