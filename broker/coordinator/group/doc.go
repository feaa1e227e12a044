// Package group is the coordinator of groups. It knows four protocols: the classic one, the
// consumer protocol (KIP-848), streams groups (KIP-1071) and share groups (KIP-932). It also stores
// the offsets that groups commit, and what share groups have done (share_states.go).
//
//	client ▸ kafka ▸ Coordinator ▸ core ▸ protocol ▸ records ▸ __consumer_offsets ▸ committed
//	                     ▲                    └ answer ◂───────────────────────────────┘
//	                     └ Step: loads partitions, ends sessions and rebalances, expires offsets
//
// The Coordinator decides what a client may do to groups and to the topics that its request names
// (rights.go). A core has the groups of one partition, and what they have in common: committed
// offsets, records, alarms and limits. Each protocol is a type behind one interface (protocol.go).
//
// A group lives with the leader of its partition of __consumer_offsets, which
// is found by the hash of its id (Partition). Its whole state is records of
// that partition, in Kafka's own formats (records.go), so that Kafka's tools
// read them, and tiering and restore carry them like any topic. Requests and
// answers are kmsg types, and this package puts Kafka's codes in them: what a
// classic group answers is part of the protocol (a code decides whether a
// member rejoins, keeps its assignment or gives up), and a second set of
// errors would only repeat it.
//
// In the classic protocol the members assign partitions to each other, in generations that all of
// them enter together (join.go, sync.go, rebalance.go). In the consumer protocol the broker assigns
// them: every heartbeat moves one member towards its target (consumers.go), and no two members ever
// have the same partition. A group without members takes the protocol of the first one that joins.
// A classic group with members becomes a consumer group when the first member speaks that protocol,
// and a classic one again when the last of these is gone (migrate.go).
//
// A streams group works like a consumer group, with tasks instead of partitions (streams.go). The
// broker derives the number of tasks from the application's topology and the topics
// (streams_topology.go). Only an empty group can become a streams group, or stop being one.
//
// The members of a share group read the same partitions at the same time. The coordinator tells
// them which (share_heartbeat.go). They get the records from the leaders of the partitions
// (broker/coordinator/share).
//
// Invariants:
//   - An offset commit, a leader's assignment and a deletion are answered
//     after their record is committed, and seen by others not before.
//   - Records reach the log in the order in which the core made them, so that
//     a load, which lets the newest record of a key win, gives the same state.
//   - A classic group has at most one generation under way; a member is
//     answered once for each request.
//   - What a heartbeat of the consumer protocol changed is answered after its
//     records are committed. If they are not, they are written again, and the
//     member is as one whose answer was lost (persist.go).
//   - Until a partition is loaded its groups answer
//     COORDINATOR_LOAD_IN_PROGRESS, and NOT_COORDINATOR once it is lost.
//
// A core holds the groups of one partition; how it is stepped, loaded and written down
// is in broker/coordinator. There is no goroutine per group.
//
// After a crash: everything answered is in the log. Members of a stable group
// are known after a load and get a whole session to show themselves. A
// rebalance that was under way starts again with their next request. A member that
// requests its assignment then gets REBALANCE_IN_PROGRESS, where Kafka says
// UNKNOWN_MEMBER_ID, which some clients show their users.
package group
