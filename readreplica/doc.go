// Package readreplica serves the partitions of another cluster from that cluster's bucket. It needs
// no write access to the bucket and never contacts the source cluster.
//
// It is a second implementation of kafka.Partition: segments are read by
// manifest through tiering/remote, the newest batches from the tail objects,
// which are kept in memory and on disk until a manifest covers them.
//
//	tail objects (one name per source broker) --> Cluster.RunOnce --> Partition: run of batches behind the manifest's end
//	manifests (when an extent announces a number) --/                        '--> high watermark, last stable, log start
//
// Invariants:
//   - A partition serves the contiguous run of batches from the manifest's end. The high watermark
//     never passes a gap. It does not go back, and neither does the last stable offset, except
//     after an unsafe recovery in the source (recovered.go). The log start never goes back.
//   - Only the newest incarnation is followed. When a newer one appears, the partitions are
//     reopened there.
//   - A tail object that was deleted before it was read, or is damaged, may have announced a
//     manifest. After such a gap all manifests are read again, and a partition counts as lagging
//     until its manifest was read.
//   - Tail objects are applied in the order of their numbers. The replica waits at one that is in
//     flight or that a crash has left out, as a restore ends there (manifest.ListTails).
//   - Tail bytes in memory are bounded. The excess moves to files in the spool until manifests
//     cover it (spool.go). If the disk is full too, the replica stops reading tails until manifests
//     have caught up, and its lag grows.
//
// Goroutines: package server calls Cluster.RunOnce a few times a second, from one goroutine.
// RunOnce reads manifests, series and the objects of a series concurrently, and waits for all
// requests. It applies their results in its own goroutine. The methods of Partition are
// safe for concurrent use. Partition.mu is never held during a request to the bucket or a callback.
// Nothing survives a crash: all state is read from the bucket again.
package readreplica
