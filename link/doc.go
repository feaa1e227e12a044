// Package link runs cluster links: it mirrors topics of another Kafka cluster at the same offsets.
// docs/links.md is the guide, and docs/decisions/0070 has the reasons.
//
//	tidewater link ▸ any broker: rights, audit ▸ the controller's leader ▸ the controller
//	source ▸ a worker per link, on the controller's leader ▸ topics, properties, groups, schemas, ACLs
//	source ▸ a fetcher, on each partition's leader ▸ the log
//
// Invariants:
//   - Only a cutover or a rollback has a client that can write to the source.
//   - Every change of a link or a mirror names the revision that it replaces. So a broker that has
//     lost the controller's leadership cannot undo a newer decision.
//   - Nothing is stored while nothing changes.
//
// Goroutines: one for each job of each link, each move and each comparison; Run waits for them.
// Locks: Service.mu and
// worker.mu guard maps, and are not held during a call.
//
// After a crash: the controller has all states, and each log is its own checkpoint.
package link
