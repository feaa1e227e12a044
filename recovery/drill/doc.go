// Package drill proves that a cluster can be restored from its bucket ('tidewater restore
// --drill'). It rehearses a restore in a throw-away directory, starts a broker there, reads the
// records through the Kafka API, and reports data loss and recovery time.
//
// The restore and the broker are those of 'restore --rehearse'. Package broker passes them in.
//
//	bucket ▸ objstore.ReadOnly ┬ restore ▸ directory ▸ broker ▸ Kafka API ▸ verifier ┬ Report
//	                           └ audit.Check: do all objects exist? ─────────────────┘
//
//	├─ restore ─┼─ start ─┼─ every partition and group answers ─┼─ read records ─┼─ check objects ─┤
//	├──────────────────── recovery time ────────────────────────┤
//
// Invariants:
//   - Every request to the bucket passes one objstore.ReadOnly. It cannot write, and it enforces
//     the limit of bytes. So a drill cannot fence the live cluster.
//   - A drill passes only if all its steps ended. An error or a limit is a failure in the report.
//   - The live cluster may delete records meanwhile. They count as expired, and only if its newest
//     manifest, its mark of deletion or the restored broker's log start says so.
//   - The directory is deleted at the end. The next drill deletes that of a killed one.
//
// Run starts one goroutine that watches memory and disk, and a few that read. It waits for all.
package drill
