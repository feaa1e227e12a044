// Package kafka speaks the Kafka protocol. It reads requests from clients, checks them, and answers
// from the logs, the controller and the group coordinator. It stores nothing that must survive:
// connections, fetch sessions and a block of producer ids can be lost.
//
// It sits between the client's socket and broker/log/partition (or readreplica), both of which
// implement Partition. Topics come from cluster.View.
//
//	socket ─ frame ─ header ─┬─ Produce: walked in place ─ checks ─ Partition.Append ┐
//	                         └─ others: schema checked, then kmsg ───────────────────┤ queue, in order
//	socket ─ vectored write ─ answer ◂─ Fetch: Partition.Read; others: handlers ◂────┘
//
// # Order
//
// The answers of a connection have the order of its requests. The reader of the connection appends
// the batches of a Produce as soon as it has read the request, and does not wait until earlier ones
// are committed. So the requests that an idempotent producer has in flight reach the log in order
// and together. The writer of the connection does everything else, one request after the other,
// when it is their turn to be answered. So no client sees two of its requests overtake each other.
//
// # Invariants
//
//   - Record bytes are never copied between socket and log, in either direction, unless a policy
//     masks them. From Append on, a batch belongs to the log and is not used here again.
//   - Memory is allocated as bytes arrive, not when a length field announces them. The work and
//     memory for a request are in proportion to its size, whatever its counts say.
//   - ApiVersions lists exactly what is served (api.go).
//   - A client that has used up a quota is answered at once. Its next request is read only when the
//     quota allows it (throttle.go).
//   - Other packages return errors. Only errors.go and cluster.go turn them into Kafka's codes. The
//     answers of broker/coordinator/group have their codes already.
//
// # Goroutines and locks
//
// There is one loop that accepts connections, and each connection has a reader and a writer.
// Partitions have none. The reader passes requests to the writer through conn.queue
// (Config.PipelineMax), and stops reading when it is full, or while too many of its batches wait
// for room in their logs (backlog.go). A Fetch that waits for records sleeps in its writer until
// Partition.Notify wakes it. Logs report the results of appends on their own loops through
// AppendRequest.Done, which takes the lock of the call for a moment. Reads from the bucket have
// goroutines of their own, which end with their connection (fetch_cold.go).
//
// No lock (connections.mu, fair.Limit's, fetchSessions.mu, conn.mu, produceCall.mu, that of
// quota.Ledger) is held while another one is taken, or during a wait. The one exception:
// connections.mu is held while a connection is added to the limits or removed from them.
//
// # Limits
//
// Config limits: connections (connections.go), requests that are read ahead, the size of a request,
// the memory of all requests and of all answers, fetch sessions and their partitions, and the time
// that a client may take to send a request, to read an answer, or to be idle. Connections and
// memory are divided by user, or else by address (memory.go, internal/limit/fair), so that one
// client cannot take them from the others. Before the login, one request is read at a time. If an
// address sends something other than Kafka requests, the log names it once.
//
// # Crash
//
// Nothing here has to survive a crash.
package kafka
