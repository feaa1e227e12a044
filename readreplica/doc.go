// Package readreplica serves a foreign cluster's partitions from its bucket,
// without a right to write there and without asking that cluster anything.
//
// It is a second implementation of kafka.Partition: segments are read by
// manifest through tiering/remote, the newest batches from the tail objects,
// which are kept in memory and on disk until a manifest covers them.
//
//	tail objects (one name per source broker) --> Cluster.RunOnce --> Partition: run of batches behind the manifest's end
//	manifests (when an extent announces a number) --/                        '--> high watermark, last stable, log start
//
// Invariants:
//   - What is shown is the contiguous run from the manifest's end: the high
//     watermark never passes a gap, never goes back, and neither do last
//     stable offset and log start.
//   - Only the newest incarnation is followed; when a newer one appears, the
//     partitions are reopened there.
//   - A tail object that was not read, because it was deleted first or is
//     damaged, may have announced a manifest: after such a gap all manifests are
//     read again, and a partition lags until its own is.
//   - Tail bytes in memory are bounded. What finds no room goes to files in the
//     spool until manifests cover it (spool.go). Without room on the disk the
//     replica stops reading tails until manifests have caught up, and its lag grows.
//
// Loops: Cluster.RunOnce is a core for one caller, called a few times a second
// by a loop of package server; it looks for manifests side by side, and waits for
// all of them. A Partition's methods are safe to call concurrently;
// Partition.mu is never held across the bucket or a callback. Nothing survives
// a crash and nothing needs to.
package readreplica
