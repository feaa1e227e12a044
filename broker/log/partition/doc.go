// Package partition is the log of one partition as clients see it: offsets, leader epochs,
// producers and transactions. A Raft group decides which entries are in the log, and segments store
// them.
//
//	Append ▸ shard loop: check, stamp, Propose ▸ multiraft ▸ journal     Commit ▸ producers answered
//	Read   ◂ tail (memory) | segment.Log (local disk) | Remote (bucket)
//	WriteSegments: tail ▸ segment ▸ sync ▸ Release(mark): the journal may remove the entries
//
// broker/kafka uses it as kafka.Partition, and broker/log/multiraft as a StateMachine. The archive
// and the table translator read from it (Marks, Sealed, Batches, History, Read).
//
// A good order for a first reading is append.go, statemachine.go, write.go, read.go.
//
// Invariants:
//   - One task of the shard loop checks a batch, stamps it, proposes it and moves the end of the
//     log. If Raft drops the proposal, nothing has to be taken back.
//   - If a client's batch cannot be appended yet, because there is no room or the leader's term is
//     not confirmed, it waits, and later batches wait behind it (append_queue.go).
//   - An entry is accepted only if its base offset is the end of the replica's log and its leader
//     epoch is the entry's term. Any other entry stops the replica.
//   - Producer state moves with each append, and a truncation rolls it back. A duplicate is
//     answered when its original is: once that is committed or, with write.caching, once a majority
//     has it in memory (Replicated). Replicated answers producers only: no mark, segment or reader
//     moves because of it.
//   - High watermark, last stable offset, log start and archived end follow committed entries only,
//     and never move back.
//   - No leader appends a client's batch that was checked under a policy from before the floor
//     (config_floor.go).
//   - Segments get committed entries only. Records of a tiered topic are deleted from this disk
//     only below the committed archived end.
//   - Index and Offset are different types. Only the tail's entries have both, and convert one to
//     the other.
//
// Goroutines: the package starts none. The second half of Append and the StateMachine calls run on
// the shard loop of the group. The broker (or a simulation) has background loops that call one step
// each: WriteSegments; Retain; Repair and Scrub; Compact and Join. WriteSegments and Retain exclude
// each other: if one is running, the other returns and does nothing. All other methods may be
// called from anywhere.
//
// Locks: Partition.mu guards the state. It is never held during a call to a disk, the bucket, Raft
// or a callback, except Host.Unconfirmed, which only reads. Budget.mu may be locked while a
// Partition.mu is held, but not the other way round. Requests pass Partition.gate before mu.
//
// After a crash: entries are in the journal and in segments. The state at the group's mark is in
// the mark itself and in the newest producer snapshot before it. Open reads these and the headers
// of the batches after the snapshot. Then the group replays the journal through
// StateMachine.Append.
//
// Formats: docs/formats/producers.md, docs/formats/partition-mark.md and
// docs/formats/partition-commands.md.
package partition
