// Package policy validates and masks the records of a batch before the batch is stored. It works
// without a cluster: broker/policies connects it with topics, and the Produce handler calls it.
//
//	batch ▸ turn ▸ decompress ▸ each record: schema id ▸ decode and mask ▸ payload ▸ rules ▸ new batch
//
//	policy.go   a topic's compiled policy, and its counters
//	checker.go  one batch: turns, memory and limits
//	record.go   one record: the order of the checks
//	schemas.go  gets a record's schema, also during an outage of the registry
//	decoder.go  the decoded value, and the masked copy; json.go, avro.go and protobuf.go fill them
//	connect.go  Kafka Connect's envelope and its types; json_mask.go masks JSON, also in strings
//	paths.go    which fields a mask matches
//	mask.go     the new values; keyed hashes
//	matches.go  counts the matches of masks, and finds masked fields in keys
//	rules.go    CEL; *values.go show it a value, equal.go compares, and bounds.go limits its work
//	syntax.go   the part of CEL that a rule may use
//	programs.go the cache of compiled rules
//
// # Invariants
//
//   - A batch passes or is refused as a whole, and keeps its count of records. The sequence
//     numbers of its producer depend on that.
//   - With a mask, every byte of a value was decoded, and the batch is built again from its
//     records. So nothing of the original survives in a part that a decoder skips, or in the
//     padding of a compressed stream.
//   - A masked value fits its schema, or is refused. Of several masks, the strictest applies.
//   - No error has any part of a record. The reasons are constants, or come from the policy. The
//     errors of libraries quote values, so they are never passed on.
//   - Rules see the original value. A check that only counts refuses nothing.
//   - Bytes, nodes, depth, steps and time are limited for any input.
//
// # Goroutines and locks
//
// The work runs in the caller's goroutine. A client has a few turns of its own (checker.go), so its
// expensive batches delay only its own. The turn comes first, then the memory that all clients
// share. The mutexes are leaves. Nothing here has to survive a crash.
package policy
