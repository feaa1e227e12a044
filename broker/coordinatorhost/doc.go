// Package coordinatorhost connects this broker's coordinators with the partitions that hold their
// state, and with the coordinators and partitions of other brokers.
//
// The coordinators themselves (groups in broker/coordinator/group, transactions in
// broker/coordinator/txn, share groups in broker/coordinator/share) know neither the network nor
// who leads what. This package tells them which partitions of __consumer_offsets and
// __transaction_state they lead, and carries what crosses brokers:
//
//	leader of a partition ── is it in the transaction? ──► coordinator of the transactional id
//	transaction coordinator ── markers (markers.go) ─────► leaders of the transaction's partitions
//	leader of a share-partition ── take, save ───────────► coordinator of the share group
//	controller's leader ── a topic was deleted ──────────► all group coordinators
//	group coordinator ── where do the logs end? ─────────► leaders of what its groups read
//
// A leader may change while a request is on its way. So every request can be repeated, and whoever
// asks goes on until the right broker has answered, or a time limit ends.
//
// markers.go starts no goroutines and reads no clock, so that the simulation runs it. The rest
// starts one goroutine for each transaction that ends, and one for each broker it asks; Close waits
// for them. All methods are safe for concurrent use. No lock is held during calls. Nothing here
// survives a crash: the coordinators' logs do.
package coordinatorhost
