// Package history takes a topic's tables back when their log has gone back: after a restore, a
// promote, a mount, or a recovery from a lost majority. A restore calls Match before any broker
// serves the tables. Package commit calls a Reconciler before its first round and after elections.
//
//	what has happened            what the table does                       where
//	transactions were aborted    it loses their rows, and no others        aborted.go
//	the log has lost records     it stops; Accept removes their rows       diverged.go, truncate.go
//	  with one row per key       it returns to an earlier snapshot         upsert_rollback.go
//	  in an external catalog     it goes back without an operator          external.go
//	a past time, or a mount      a new table gets copies of its files      inherit.go, layers.go
//	  before a rebuild           the copies are of the replaced table      rebuilt.go
//	a user has rolled it back    it stops until an operator chooses        resolve.go
//
// Invariants:
//   - A table is compared with a restored log before this incarnation owns its offsets.
//   - A table that a copy replaces loses nothing, and no query sees half of a copy.
//   - In the cluster's own catalog, a branch keeps the snapshot before a user's change or a
//     restore's removal of rows for the restore window (kept.go).
//
// The package has no goroutine, lock or clock. The names and properties of the tables show which
// step is next, so a new Reconciler continues after a crash.
package history
