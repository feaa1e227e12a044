// Package share delivers the records of a partition to the members of share groups (KIP-932). Each
// record is delivered and acknowledged by itself, and delivered again if it is not acknowledged.
//
//	ShareFetch ▸ Shares.Enter ▸ Partition.Fetch ▸ log ▸ window.acquire ▸ records, locked for a while
//	ShareAcknowledge ▸ window.acknowledge ▸ save ▸ Persister ▸ the group's coordinator ▸ __consumer_offsets ▸ answer
//	Run ▸ expired locks, unused share-partitions, partitions with another leader
//
// A share-partition is what one group does with one partition. The leader of the partition alone
// decides about it, in memory: which records are available, which ones a member has acquired and
// until when, and which ones are done. A small State has to survive a change of leaders. The
// coordinator of the group (broker/coordinator/group) stores it, and each change replaces it.
//
// Invariants:
//   - A leader gives a record to one member at a time. The record is done only when it was
//     accepted, rejected or delivered too often, or if the log has nothing to deliver at its
//     offset.
//   - In a group with a dead-letter topic, a record that has failed is done only after its dead
//     letter is written (dead_letters.go). Until then it counts as in flight.
//   - An acknowledgement is answered after it is committed. The coordinator refuses the State of a
//     leader that was replaced, so that leader answers with errors.
//   - A leader without a lease delivers nothing. But it keeps its locks and takes acknowledgements,
//     since the coordinator decides whether they count.
//   - The offset where a group begins is committed before its first record is delivered.
//   - Acquired records are not part of the State. The next leader delivers them again, and does not
//     count the interrupted delivery.
//
// Shares.mu and Partition.mu are never held while another lock is taken or another package is
// called. The goroutines that wait for a save also make it. There is one save at a time for each
// share-partition, and it includes all changes that came during the one before. The only loop is
// Run; there is no goroutine for a group or partition.
//
// After a crash, sessions and locks are gone. The coordinator has everything else.
package share
