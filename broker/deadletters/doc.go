// Package deadletters writes the dead letters of share groups (KIP-1191): one record for each
// record that a group has rejected, or has got too often. docs/kafka-4.4.md is the guide.
//
//	share.Partition.Letters ▸ the source's log, for key and value ▸ Produce ▸ share.Partition.Archive
//
// The leader of the source partition writes the letters. It is a Kafka client inside the broker,
// with the rights and quotas of the user who named the dead-letter topic. So that topic's ACLs and
// policies apply.
//
// Invariants:
//   - A record is archived only after its letter is acknowledged, or after an operator has removed
//     the group's dead-letter topic. The latter is logged and counted.
//   - A letter has the key and value of its record only if its user may read the source topic.
//   - A letter that lacks the requested key and value says why, in a header.
//
// Goroutines: Run works on up to partitionsAtOnce share-partitions at a time, and sleeps while no
// letter waits. Users and groups take turns (fair_queue.go). Writer.mu guards the pauses and
// errors, and is not held during a call.
//
// The share-partition's State has the waiting letters. After a crash, the next leader writes them
// when a member fetches. It may repeat letters of the last second.
package deadletters
