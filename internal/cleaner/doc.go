// Package cleaner decides what compaction removes from a log, so that the
// newest record of each key stays: when a log is due, which keys it holds, and
// what is left of each batch.
//
// It is a pure core. broker/log/partition reads and writes the segments, and drives
// it; tiering/compact does the same in the bucket. broker says when and how fast.
//
//	Make     which part of the sealed segments is new, and whether it is time
//	Keys     the newest offset of each key of that part, in bounded memory
//	Cleaner  a batch in, what is left of it out
//
// Invariants:
//   - A record goes only if a newer one with its key is known, if its transaction
//     was aborted, if it lies below the log start, or if it is a tombstone that
//     may go. One without a key stays.
//   - What stays keeps its offset, timestamp and bytes.
//   - Records of aborted transactions, and those below the log start, never
//     supersede others.
//   - Keys that are full know a shorter part of the log, never fewer keys of it:
//     the rest comes in the next pass.
//
// There is no goroutine, lock, clock, disk or randomness here.
package cleaner
