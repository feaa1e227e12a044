// Package browse reads a topic for people: a page of records at a time, newest or oldest first,
// with or without a search.
//
//	Read ── picks the partition that is least advanced ──▸ window of batches ──▸ Query.Match ──▸ Page
//
// Read keeps no state. A Page has a Cursor, an offset for each partition, and the next Read
// continues there, on any broker. A search of a whole topic is a series of Reads that each end at
// their Query.Budget, so it is cancelled by not asking again.
//
// Invariants:
//   - The pages of a series have every matching record exactly once, whatever the timestamps are.
//   - Records of one partition are in the order of their offsets. Partitions are merged by time,
//     exactly unless a Read ends early.
//   - Every Read advances, or reports why it cannot.
//   - A Read holds one window, one decompressed batch, one page and 16 MiB of prefetched batches,
//     however many partitions there are.
//
// Offsets are not records: compaction and transactions leave gaps. Markers are never returned.
//
// The package starts no goroutine. All reads go through the Kafka API, so a person's ACLs and
// quotas apply, and cold records come from the bucket as they do for any consumer.
package browse
