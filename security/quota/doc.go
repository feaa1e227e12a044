// Package quota is the arithmetic of client quotas as Kafka has them (KIP-13,
// KIP-124, KIP-546, KIP-599, KIP-612): which quota holds for a client, what the
// client has used of it, and how long it is to wait.
//
// In the flow it stands beside the wire: broker/cluster keeps the quotas that are
// set and gives them as a Table, broker/kafka takes what requests use off a
// Ledger and makes clients wait. Time comes from the caller.
//
// # Arithmetic
//
// An account fills by its quota's rate, up to what Window gives. What a request uses
// is taken off it, also when that is more than there is: the client owes what is
// missing, and waits until it owes nothing. So over any span of time it gets the
// quota's rate, what Window gives, and one request. Kafka measures a rate over its
// last 11 samples of a second and asks for the same wait.
//
// # Invariants
//
//   - A Table never changes.
//   - An account that is full is as good as none, and may be forgotten.
//   - A quota that is changed begins with a full account: who raises one need not
//     wait until what was owed under the old one is paid.
//
// There are no loops. Ledger.mu is a leaf, and is taken only for clients that have
// a quota. Nothing survives a crash: every account is full after it.
package quota
