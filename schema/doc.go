// Package schema is the schema registry. Producers register the schemas of their records under
// subjects, which have versions. Consumers find a schema by its id. The HTTP API is Confluent's, so
// serializers and tools work unchanged.
//
//	client ▸ HTTP ▸ Registry ┬ catch up with the log of _schemas, then answer from State
//	                         └ parse, compare with earlier versions ▸ record ▸ _schemas ▸ committed ▸ State ▸ answer
//
// All data is in records of the topic _schemas, in Confluent's own format (records.go). So a copy
// of that topic moves a registry here or away, and records that other programs write to it count as
// well. The leader of the topic's partition answers; the other brokers forward requests to it.
//
// Invariants:
//   - State depends only on the log up to next, which is never above the high watermark. So it
//     stays correct if the broker loses leadership and gets it back.
//   - Before an answer, State has caught up with everything that was committed when the request
//     came. A change is answered after its record is committed.
//   - A text that is not stored passes Config.Try before this process parses it (trial.go).
//   - An id belongs to one schema text for ever. A new id is higher than any in the log so far.
//     Only an import, a mounted topic (carry.go) or a link (follow.go) brings ids of its own.
//
// The package starts no goroutine: it reads the log when a request comes. There are three
// locks. The holder of Registry.turn owns the state. The holder of Registry.writing may append, and
// takes turn second if it needs both. Two clients can hold Registry.reading. They parse and compare
// schemas, and take no other lock.
//
// After a crash, everything that was answered is in the log.
package schema
