// Package txn is the transaction coordinator. For each transactional id it records the current
// producer, the partitions in its transaction, and whether the transaction is open, committed or
// aborted.
//
//	client ▸ kafka ▸ Coordinator ▸ core ▸ record ▸ __transaction_state ▸ committed
//	                     ▲           ├ answer ◂───────────────────────────┘
//	                     │           └ markers ▸ the partitions' leaders ▸ committed ▸ record "complete"
//	                     └ Step: loads partitions, sends markers, aborts transactions that take too long
//
// The hash of a transactional id selects its partition of __transaction_state. The leader of that
// partition coordinates the id. The newest record of the id there is its whole state, in Kafka's
// own format (records.go). Requests and answers are kmsg types with Kafka's codes, as in
// broker/coordinator/group: the code decides whether a producer tries again, aborts or gives up.
//
//	Empty ──add──▸ Ongoing ──end──▸ PrepareCommit ──markers──▸ CompleteCommit ──add──▸ Ongoing …
//	                  └─end, timeout, new producer─▸ PrepareAbort ──markers──▸ CompleteAbort
//
// Invariants:
//   - The coordinator answers a transition, shows it and acts on it only after its record is
//     committed. One transition of an id is under way at a time.
//   - Once Prepare… is committed, the outcome is final. The current coordinator sends markers until
//     every partition has one.
//   - A partition is in the transaction's record before its leader appends the first batch: the
//     leader asks the coordinator (KIP-890). So no transaction stays open in a log.
//   - A coordinator writes only in the leader epoch in which it loaded. Its markers carry that
//     epoch, and a log refuses markers of an older one.
//   - The coordinator serves only the newest epoch of an id. When a timeout or a new producer ends
//     a transaction, the same record raises the epoch.
//
// Transactions of older clients (stored as version 0) keep the producer's epoch. Those of version 2
// (KIP-890) raise it with each end, so that the epoch alone identifies late batches and markers.
// The request's version tells which of the two a client uses.
//
// A core holds the ids of one partition. Package broker/coordinator steps and loads cores and
// writes their records.
//
// After a crash, everything that was answered is in the log. The next coordinator continues open
// transactions and completes prepared ones. The time in between counts towards timeouts.
package txn
