// Package auditlog records who changed what, as JSON events in the topic __audit_log.
// docs/formats/audit-log.md describes the events, and docs/decisions/0032-audit-log.md has the
// reasons.
//
//	Log.Admit ▸ the change ▸ KafkaEvents ┐         ┌▸ Topic.Write ▸ the leader, here or by rpc.Audit
//	AdmitHTTP ▸ the change ▸ Handler     ├▸ queue ─┤
//	refusal, failed login  ▸ limits      ┘         └▸ the broker's log, if the topic is late
//
// To record a new Kafka API, add a line to kafkaAPIs. A new HTTP route that is not a GET is
// recorded without any work; a line in routes names its action and its resource.
//
// Invariants:
//   - Before a client gets the answer to a change, the change's own event is committed in the topic
//     or written to the broker's log. Only refusals are counted instead (limits.go).
//   - Access to the files of a table has one event an hour for each user and table (access.go).
//   - Logins and refused reads have events only on request, and within limits (requests.go).
//   - A client that makes too many changes waits or is refused before its change (budget.go). That
//     depends only on its own events. An operator is never refused.
//   - An event has only fields that this package picks by name. No request is copied as a whole, so
//     a new secret in a request stays out.
//   - An event says what the handler did. Each part of a Kafka request goes by its own code in the
//     response (request_items.go). An HTTP request goes by what its handler has decoded (fields.go).
//   - Events of one broker reach the topic in order, at least once.
//   - The queue, the counters, the budgets and each event are bounded.
//
// Log.Run is the only loop. Log.mu guards the queue, the limits and the budgets, and is not held
// during I/O.
//
// The queue, the counters and the budgets do not survive a crash. docs/operations/audit-log.md
// lists what a crash can lose.
package auditlog
