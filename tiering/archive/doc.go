// Package archive uploads logs to the bucket: the sealed segments of each partition that this
// broker leads, once a second the newest batches of all of them, and the cluster metadata that a
// restore needs.
//
// It reads from broker/log/partition through the interface Source, and writes to objstore. The
// formats and the fence are in tiering/manifest.
//
//	Source --sealed segment, checked--> segment + index --> manifest N+1 --read back--> Source.SetArchived
//	Source --newest committed batches--> tail objects of this broker, a round each second
//	cluster state, offsets --> metadata, cut
//
// Invariants:
//   - Batches are checked before they are uploaded: each must be committed, have the right CRC, and
//     begin where the one before it ends. A segment that fails a check is not archived, and the
//     error says where it failed.
//   - An upload has no copy of its segment. It reads the batches once, into the request, if the log
//     knows their checksum (read_once.go). Otherwise it holds a smaller object. The object is
//     created only if the bytes match that checksum.
//   - SetArchived is called only after the manifest was read back, the fence accepts it, and its
//     objects exist in full size.
//   - Small segments are replaced by a merged one only after that was read back (merge.go).
//     The same holds for compacted segments (rewrite.go).
//   - A topic can delay or disable its uploads, and a Limiter can slow or pause those of a broker.
//     That only keeps the archived end from moving, so no local segment is deleted because of it.
//   - Tail objects are uploaded concurrently, and confirmed in order. Their bytes in flight are
//     bounded. A large backlog goes as segments (tails_round.go).
//   - A tail series belongs to one run of one broker. If the upload of a number is tried again, it
//     has the same bytes.
//   - An object is deleted only if a list in the bucket has named it for a grace period, by the
//     store's clock, and after the fence was checked.
//   - A crash at any call leaves orphans, which Scrub finds, or a gap at which a tail series ends.
//
// Goroutines: Partition, Tails and Housekeeper have none. Each has a method RunOnce for one caller
// at a time, and getters that other goroutines may call meanwhile. No mutex is held during a call
// to another package. The broker repeats such a step.
// A broker runs the parts of Tails.RunOnce, and those of Housekeeper.RunOnce, in separate loops.
// Set.RunWith starts workers and waits for them.
// Set.OpenNew takes turns with RunOnce by Partition.running, the one mutex that is held for long.
// Partition.PrepareMerge and the steps of a Rewrite may run next to RunOnce.
// While RunOnce waits for an upload, the store may call Source.Borrow from another goroutine.
//
// After a crash everything is read again from the bucket and the Source.
package archive
