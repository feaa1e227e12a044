// Package deviation reports where a topic's table differs from its source, although it follows all
// rules: records without a row, and values that are not where a query looks for them.
//
//	round --Counter.Add--> table property --Of--> verify, sql, console, metrics, cluster status
//	rows  --Counter.Refresh-----'    schemas --'
//
// Invariants:
//   - The commit that adds a deviation also counts it, so a reader needs only the metadata.
//     StaleRows and EditedRows (edits.go) follow in a later commit.
//   - Rows and dead letters are the truth. After any other change of them, they are counted again.
//   - A file that cannot be counted does not stop its table, unless it may hide an engine's edit.
//
// The package has no goroutine, lock or clock. A Counter is for one caller at a time, and keeps
// nothing that has to survive a crash.
package deviation
