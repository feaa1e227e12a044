// Package multiraft runs a broker's Raft groups, one per partition. They share a few loops and one
// journal, so ten thousand idle groups cost nothing, and a thousand busy ones share their flushes.
//
// It is between partition and journal in the data flow. A partition stamps a batch and proposes it,
// in one task on the loop that owns its group. The entry goes to the journal in the same flush as
// everything else that waits. When a majority has the entry on disk, Commit tells the partition,
// which answers the producer.
//
//	Do ▸ inbox ▸ shard loop ──batch──▸ journal loop: Append…, one Flush
//	             ▲   │ messages ▸ Transport          │
//	             └───┴──────────── answers ◂─────────┘
//
// The type shard runs Raft for some groups, and the type journalWriter writes batches to the
// journal. Neither has a goroutine. Node calls both from one goroutine, for the simulation. Host
// calls them from loops.
//
// # Invariants
//
//   - Raft learns that a write is durable only after the flush. Votes and acknowledgements are sent
//     only then (AsyncStorageWrites of Raft).
//   - Commit reports entries that are committed and durable on this replica. A machine can also be
//     told earlier: when a majority of other replicas has an entry on disk
//     (committed_by_others.go), or when a majority has it in memory (replicated.go). Only answers
//     to clients may depend on that.
//   - A proposal is appended immediately or not at all. Proposals are not forwarded, and every
//     refusal comes before Raft gets the proposal.
//   - A state machine can refuse an entry. Then the replica stops before it writes or acknowledges
//     the entry.
//   - The journal gets the writes of a group in Raft's order. The only exception: states can pass
//     entries while the journal is full (priority.go). The commit index in a write is the applied
//     one, and the ConfState for it is in the same write or an earlier one. So the two match after
//     a crash.
//   - Terms stay below 2^31, because they are Kafka's leader epochs.
//   - A failed flush is final. Every replica stops, no response that waited for the flush is sent,
//     and nothing is retried. Config.OnDead reports it to the broker.
//   - A full journal is not a failure. Entries with data are neither proposed nor accepted. Those
//     that Raft has already wait for space, while votes, marks and removals pass them.
//
// # Members
//
// Origin says how a replica starts: it founds its group, joins one, or continues from the journal.
// New members start as learners. They become voters when they have caught up. Several changes at
// once use a joint configuration, and only one change is in progress at a time. A replica that was
// removed stops with ErrRemoved, and the journal deletes its group. Replica ids are bound to the
// disk: a replica that should have a log and has none does not answer anything.
//
// A replica whose log ends before that of the leader begins gets a snapshot (snapshot.go). A
// replica can move to another journal of the same broker (halt.go).
//
// # Clocks
//
// A group of one leads from its start and needs no ticks. Other groups get ticks until they have
// nothing to do. Then they are quiesced, and the heartbeats between brokers (PeerUp, PeerDown)
// replace theirs (quiesce.go). When a leader may serve reads is explained in lease.go, for quiesced
// groups in quiesce.go. What happens when a broker is lost is in lost_broker.go. Leases and
// timeouts grow while brokers answer late (late_answers.go). If answers take longer than any lease,
// readers wait for them (late_reads.go). In an overload, idle leaders doze (doze.go).
//
// # Goroutines and locks
//
// A Host has one loop per shard, which processes its inbox (tasks, messages, ticks, results of
// flushes), one for the journal, which gets the batches of the shards, and one for the clock.
// The groups that all users depend on have a shard of their own (routes.go).
// Host.mu guards which groups exist, inbox.mu a queue. Neither is held while other code is called.
// Queues, uncommitted bytes and entries in memory (memory.go) have limits. At a limit, callers get
// ErrBusy.
//
// # After a crash
//
// What the journal flushed is still there: entries, terms, votes, members and marks of all groups.
package multiraft
