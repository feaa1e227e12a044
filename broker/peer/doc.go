// Package peer connects brokers. The connections carry the Raft messages of all groups, calls and
// streams, and the heartbeats that show which brokers are up.
//
// It is the Transport of multiraft, and the controller calls other brokers through it:
//
//	shard loops ▸ Send ▸ outbox of a link ▸ writer ──TCP──▸ reader ▸ Receive ▸ shard inboxes
//	Call, Stream ──────────▸ request link ─────────TCP──▸ reader ▸ handler
//
// A broker keeps three connections to each peer, its links. So heartbeats do not wait behind large
// messages:
//
//   - control: heartbeats, votes, acknowledgements
//   - append: MsgApp and MsgSnap
//   - request: calls and streams
//
// A broker sends its messages and requests on the links that it dialed. Answers to requests come
// back on the same connection. The peer sends its own messages on the links that it dialed.
//
// Invariants:
//   - Messages of a link arrive in order or not at all. After a reconnect, messages of the old
//     connection may still arrive late. All MsgApp of a group use the same link.
//   - The bytes of an entry are written from the buffer of the Raft log. The receiver reads each
//     entry into a buffer of its own and keeps it: buffers are not pooled, so a group never holds
//     the memory of another one.
//   - Send never waits. Queues are bounded by bytes and messages. A message without space or
//     connection is dropped and counted, and Raft sends it again. Large ones are dropped first.
//   - The other end can claim any length, but not more than a megabyte is allocated before its
//     bytes arrive. A frame is used only if its checksum is right.
//   - A peer is up while it answers the pings on our control link, and reports that we answer its
//     pings. Each end uses its own clock. If the connection ends, it is dialed once more before the
//     peer counts as down.
//   - Both ends belong to one cluster (as soon as they know it) and have the node ids that were
//     expected. A connection from any other node is refused with the reason.
//
// Goroutines: accept, clock and watch; for each link of a peer a dialer, which then reads the
// connection, and a writer; two for each accepted connection; one for each call or stream that is
// served. Close stops them and waits for them.
//
// Lock order: link.mu, then peer.mu, then an outbox or the watch. No lock is held during network
// calls, handlers or watchers.
//
// The bytes are in docs/formats/peer.md. Nothing here survives a crash.
package peer
