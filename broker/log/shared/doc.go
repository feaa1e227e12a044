// Package shared keeps large batches where the journal wrote them, so that they go to the disk
// once. A segment then has a reference in place of such a batch. A shared file is a journal file
// with batches of many partitions, which stays after replay has stopped needing it.
//
//	journal ─ Begin, Add ─► Store ◄─ Borrow, Read ─ segment
//	        ─ Release ────►   │   ◄─ Changed ──────
//	        ◄─ Reuse ───── Sweeper: punches holes, removes files
//
// The life of a shared file:
//
//	N.journal                               USE.shared
//	written ▸ closed, with its contents ▸   released ▸ holes ▸ not needed ▸ reused or removed
//
// # Invariants
//
//   - Borrow returns only places that are durable, and none in a released file. So the references
//     to a released file are final once nothing is borrowed from it.
//   - The Sweeper frees an entry only after that, and only if its partition has no file that can
//     refer to the entry, also after a crash.
//   - Nothing is written to a file while replay needs it, except by the journal.
//
// # After a crash
//
// The package stores no state. A file lists its own entries (contents.go), and the names of a
// partition's segments say which of them are needed. A start compares the two again. So a missed
// call of Changed delays the release of space, and loses neither space nor data.
//
// # Goroutines and locks
//
// The package starts no goroutine. Store.mu guards the state that journal, segments and Sweeper
// share, and is never held during a disk call. Format: docs/formats/journal.md.
package shared
