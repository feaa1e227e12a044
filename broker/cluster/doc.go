// Package cluster is the controller. It keeps the cluster's metadata: brokers, topics with their
// partitions, replicas and properties, users, ACLs, deletions, producer ids and the feature level.
// All of it is one replicated state. Raft group 0, which has a replica on every broker, applies one
// Command after the other to it.
//
//	change ▸ planner (rules, placement, ids, times) ▸ Command ▸ Raft group 0
//	                                                              │ commit
//	View, subscribers, answer  ◂  machine ◂ state.Apply ◂─────────┘
//	                                └ store (Pebble), synced by Checkpoint ▸ Raft log released
//
// A new broker starts with a Joiner. It finds the cluster at the seeds, or founds it, and returns a
// Membership. Every broker follows group 0; up to five brokers vote. A change that is requested on
// another broker is sent to the leader with a request id (do in forward.go). The requesting broker
// answers its client when it has applied the command itself.
//
// The leader also has duties (lead.go). It records which brokers are offline, chooses the voters
// (voters.go), carries out moves of partitions step by step (drive.go), starts moves that restore
// replicas or balance brokers (balance.go), and returns leadership to the preferred replicas
// (leaders.go). These decisions are pure functions of the View and of what brokers report.
//
// The Kafka API reads a View and calls the Controller's methods. Package broker subscribes to
// changes, and opens, closes and configures partitions. Tiering writes Export to the bucket, and a
// restore begins with Import. succession.go has what else a restored cluster takes over.
//
// Invariants:
//   - state.Apply uses only the command and the state. The planner does everything that needs a
//     clock, randomness, or a rule that may differ between versions, before it proposes the
//     command. A command names the values that its plan relied on (ConfigVersion, number of
//     partitions). If they have changed, Apply refuses the command, and the change is planned
//     again.
//   - A topic id, a Raft replica id and a producer id are never used twice, not even by a cluster
//     that is restored from this one.
//   - A cluster has one founding record, and a data directory accepts only one in its life. A
//     majority of the brokers in the record must have accepted it before the controller decides
//     anything. Replica ids belong to a disk id: another disk gets other replica ids.
//   - A command is applied once, however often its broker sends it.
//   - A replica starts its group as a first member only if its view is the newest, and the
//     partition has not moved yet.
//   - A View never changes. A method answers after the view shows its change.
//   - After a recovery from a lost majority (recover.go), the remaining replica ignores its old
//     members: it has another id, in a term far above theirs. If two replicas each lead a
//     controller, the one with the id that the other never assigned wins.
//   - A replica stops at a command that its build cannot read. If it skipped the command, the
//     replicas would differ from then on.
//
// To add an entity, that is, something else that the controller keeps, two places change:
//
//  1. A file of its own (acls.go is one) has the type, its table, its commands with their kinds,
//     and the methods of View and Controller. The table says how rows are stored and whether they
//     are secret.
//  2. table.go has the map in entities and the table in the list below it.
//
// The rest follows from the list: the store, snapshots, copies on write, the limit of the
// metadata's size. The formats need four more things: a key for each field (codec.go), a letter and
// kinds that were never used (docs/formats/controller.md), a feature level (package featurelevel),
// and samples for the golden bytes (format_test.go). A restore from the bucket brings an entity
// back only if Restore and planRest do.
//
// Goroutines: the callbacks of the machine and the tasks of Raft.Do run on the loop of group 0,
// which owns the state and the waiters. Run has three more loops. One syncs the store every second.
// One does the leader's duties four times a second. One lets the leader ask the other members every
// five seconds whether it still leads.
//
// Locks: views and leadership are atomic pointers. machine.mu guards the subscribers,
// Controller.idMu the block of producer ids, machine.requestMu the waiters of requests. None of
// them is held during a call.
//
// After a crash: a majority has every answered change in its journal. The store has the commands up
// to some point, at least up to the end of what was released from the Raft log; later ones are
// applied again from that log. A replica that needs older commands than the logs have gets the
// whole state. That state is made durable next to the replica's own before it is used
// (snapshot.go). The state has the moves, modes and marks, too, so the next leader continues where
// the last one stopped.
package cluster
