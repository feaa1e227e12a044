// Package tables writes topics as Iceberg tables and serves the catalog that names them.
//
// It decides which broker writes a table, runs a committer for each table that is written here, and
// connects it with the logs of the topic's partitions:
//
//	partitions led here ──┐
//	replicas of others ───┼─ Logs ─► commit.Loop ─► Parquet files and snapshots in the bucket
//	leaders of the rest ──┘              │
//	        ▲                            │ how far the table is: retention may go on
//	        └─────────── exchange ───────┘ and back: how far the bucket holds the log
//
// Invariants:
//   - The broker that leads a topic's first partition writes its table. After a change of leaders
//     two brokers may try for a moment. Each commit names the snapshot that it follows, so one of
//     them fails and reads the table again.
//   - While that partition has no leader, the leader of another one stands in (stand_ins.go).
//   - The leaders of a busy topic's partitions write its data files (tasks.go). Only the broker
//     that writes the table commits them.
//   - Worker processes translate records and merge files (iceberg/worker). The broker plans and
//     commits.
//   - A leader keeps the records that the table lacks (Pin), also while it does not know how far
//     the table is.
//   - A reader gets all records that were stable when it came, or an error (readers.go).
//   - A table commits before an operation takes its records away (final_commit.go).
//   - A leader slows the producers of a topic whose table works but is too far behind
//     (backpressure.go). It never slows them for a table that has stopped.
//   - A table that cannot start, fails or hangs is a problem (problems.go). Its topic takes
//     records, and other tables go on.
//   - A table in an external catalog, and a publication, use only what the broker's configuration
//     allows (external_catalogs.go, publication.go).
//   - A table belongs to a topic's id, not to its name. A topic that is created again under the
//     same name gets a table of its own.
//
// A table has no goroutine or timer. One sweep (sweep.go) finds the work that is due, and one
// scheduler runs it. Follow never waits for that work, and Close only for a limited time. Follow
// and Run have one caller each; all other methods are safe for concurrent use. No lock is held
// during I/O, except that committers take turns in reading forks (forks.go). One more goroutine
// runs while large JSON Schemas wait to be compiled (compiled_topics.go).
//
// Nothing here survives a crash, and nothing has to: the table's own metadata say how far it is.
package tables
