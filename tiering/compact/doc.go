// Package compact compacts the segments of a tiered partition in the bucket. The partition's
// leader runs it. internal/cleaner decides what stays of each batch, and tiering/archive stores the
// new segments and writes the manifests. docs/decisions/0022 has the reasons.
//
//	bucket   ├── compacted ──┼──── new ────┼── must not change yet ──┤
//	                         ^ CleanTo     ^ end
//	disks                                     ├──── as written ──────────────┤
//
// A pass gathers the keys of the new part, and rewrites the segments below its end from the oldest
// to the newest. Each rewritten run of segments is one manifest. The last manifest of a pass moves
// CleanTo.
//
// Invariants:
//   - A record is removed only for a newer one that the same manifest names. If that one is
//     transactional, the manifest names its commit marker, too. So every manifest is a log that a
//     restore or a read replica can use alone.
//   - The markers in the bucket decide whether a transaction was aborted, also if the leader has
//     forgotten it (markers.go).
//   - A tombstone is removed delete.retention.ms after the older values of its key have left the
//     bucket and the disks of all replicas.
//   - The marker of a commit is removed at least a day after its batches lost their transactional
//     flag. The marker of an abort stays.
//   - Offsets have no gaps, and the producer state in the indexes is kept.
//   - A pass holds its keys, one read and one new object in memory.
//
// There is no goroutine or lock. After a crash or a change of leader, the pass begins again at
// CleanTo; objects that no manifest names are orphans.
package compact
