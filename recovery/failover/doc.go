// Package failover makes a running read replica the writable cluster. Package recovery/offline has
// what a promote does to the bucket and the disk; this package has what it does to the brokers.
//
//	start.go      decides what a start is after a promote or a failback, and joins a promoted cluster
//	admin.go      begins and cancels promotes for the admin API
//	promotion.go  runs one promote at a time, or finds that another broker was promoted
//	replica.go    the steps on a running read replica: promote it, and stage its restart
//	role.go       checks that all brokers follow the same source, and announces a promote to them
//	groups.go     carries the offsets of the replica's own groups over
//	spread.go     lets the other brokers join the promoted one, and gives them replicas
//	replay/       produces the records that a failback has saved
//
// Promotion.Run and ClusterExpansion.Step are loops of the server. The other methods of Promotion
// may be called at the same time. Nothing here survives a crash: the next start reads
// offline.Promotion from the data directory.
package failover
