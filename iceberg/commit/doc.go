// Package commit brings a topic's records into its Iceberg table, exactly once.
//
//	Sources --plan--> ranges --translate--> data files, dead-letter files
//	                                             |
//	          dead-letter table <--commit first--'
//	          table             <--commit--------'   data and offsets in one snapshot
//
// There is one Committer per table. A round looks at how far table and
// partitions are, translates what lies between, commits the dead-letter table,
// then the table; now and then it expires snapshots. A Loop runs rounds. Between
// them it merges small data files and does the jobs that operators ask for (maintenance.go).
//
// The Committer owns the state of three packages: snapshot has the loaded tables, history makes
// them fit a restored log, and maintain merges, expires and cleans. The files of rounds and merges
// are written from plain values: a translate.Request, a translate.MergeRequest, or a Task. An
// Executor writes them, which in a broker is a worker process. It also decodes the records of a
// replay (replay_tasks.go).
//
// Invariants:
//   - A dead letter is in the dead-letter table before the table passes its
//     offset. Offsets of dead letters above the table's are read back and
//     neither judged nor written again.
//   - A partition that cannot be read does not stop the others (absent.go).
//   - No commit passes what BucketEnd gave before the log was read.
//   - In an external catalog no table is renamed and no file is deleted (external.go).
//   - Only the committer changes the table's schema, by a commit of its own
//     before any file uses the new columns.
//   - Other brokers may write the files of a round or a merge, and never commit (spread.go).
//   - A replay gives a dead letter a row only if the table has none for its offset (replay.go).
//   - A table with one row per key deletes the replaced rows in the snapshot that adds the new ones
//     (upserts.go). It never passes a missing record without an operator (upsert_table.go).
//   - A rebuilt table gets the name only with all offsets of the old one, and only if an operator
//     has accepted what it loses (rebuild.go).
//   - A change whose commit failed or is undecided keeps its files and its
//     snapshot id until it is known to be in or out.
//
// Loops and locks: Committer is a core for one caller at a time, without
// goroutine or clock of its own. Loop is its shell. It runs the Committer in jobs of
// the broker's scheduler, one at a time, and has no goroutine or timer either.
//
// After a crash all is read back from the catalog; files that no commit took
// are orphans, which maintain.JobClean finds by their age.
package commit
