// Package worker translates records and merges data files in child processes of the same binary.
// That work then has a heap of its own with a limit, and a lower priority than produce and fetch.
//
//	broker (Table)                               worker (Main)
//	settings, schema, ranges or files ─────────► runs package translate
//	log, bucket, schema registry      ◄─ calls ─ reads batches, files and schemas; writes files
//	plans and commits                 ◄───────── the entries of the files, and how far it came
//
// Each task has a socket of its own, on which the worker makes one call at a time (protocol.go).
// The broker makes all requests, with the caller's context. So a worker needs no credentials, and
// fences, bucket moves, tablefs.Batch and reading ahead work as they do inside the broker.
// The task of a replay has its records with it, and reads no log.
//
// A Pool has up to three processes. Each starts with its first task. The isolated one ends with
// that task, and the others when they are idle:
//
//	background   gets only the CPU time that no other process wants (starvation.go)
//	prompt       for small tasks, those that a reader waits for, and those that starve
//	isolated     runs one task at a time, to find the cause of repeated crashes (crashes.go, turn.go)
//
// Invariants:
//   - All workers share one limit on their memory (memory.go).
//   - The tasks of each user take turns at a worker's processors (processors.go).
//   - A worker only writes data files with new names. An attempt that fails leaves at most orphans.
//   - A crash decides nothing about a record: the task runs again, or fails with a *CrashError.
//   - Only a task that has crashed while it was alone gets that error.
//
// A task runs in its caller's goroutine, and has one more while it is in the background process.
// In the worker, one more watches its socket (abandoned.go). Each process has a goroutine that
// waits for its end. A worker ends with its broker, and keeps nothing that has to survive.
// docs/decisions/0058 has the reasons.
package worker
