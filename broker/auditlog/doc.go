// Package auditlog records who changed what, as JSON events in the topic __audit_log.
// docs/formats/audit-log.md describes the events, and docs/decisions/0032-audit-log.md has the
// reasons.
//
//	Kafka request ▸ KafkaEvents ┐                  ┌▸ Topic.Write ▸ the leader, here or by rpc.Audit
//	HTTP request  ▸ Handler     ├▸ limits ▸ queue ─┤
//	failed login  ▸ LoginFailed ┘                  └▸ the broker's log, if the topic is late
//
// To record a new Kafka API, add a line to kafkaAPIs. A new HTTP route that is not a GET is
// recorded without any work; a line in routes names its action and its resource.
//
// Invariants:
//   - Before a client gets the answer to a change, the event is committed in the topic, written to
//     the broker's log, or counted as a repetition (limits.go).
//   - The audit log never refuses a change, and delays an answer by at most answerWait.
//   - An event has only fields that this package picks by name. No request is copied as a whole, so
//     a new secret in a request stays out.
//   - Events of one broker reach the topic in order, at least once.
//   - The queue, the counters and each event are bounded.
//
// Log.Run is the only loop. Log.mu guards the queue and the limits, and is not held during I/O.
//
// The queue and the counters do not survive a crash. So a crash can lose the event of a change that
// was not answered yet, the newest refusals, and the counts of the last minute.
package auditlog
