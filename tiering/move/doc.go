// Package move takes all clusters of a bucket to another bucket while they run. Run copies the
// objects and switches; Store is the bucket for everybody else, and follows. The protocol and its
// reasons are in docs/decisions/0025-bucket-move.md.
//
//	brokers, replicas, commands ▸ Store ▸ the bucket that decides
//	'tidewater bucket move'     ▸ Run   ▸ old bucket ▸ Rewrite ▸ new bucket
//
// Invariants:
//   - Exactly one bucket decides: the old one until it has the step "moved", then the new one.
//   - Store returns a result only if the request ended before a pause of the bucket that served it,
//     or if that pause ended without a switch. Otherwise it repeats the request in the new bucket.
//   - Run writes "moved" only after a pass that began after "pause" has made the buckets equal.
//   - Run changes nothing in the old bucket but its steps.
//
// Store has no goroutine. Its callers take turns to read the steps. Run starts goroutines for a
// pass and waits for them. With one worker a pass starts none, and test/sim runs it so.
//
// All state is in the steps. After a crash of Run, the next one compares and keeps what was copied.
// Brokers end a pause that lasts too long.
package move
