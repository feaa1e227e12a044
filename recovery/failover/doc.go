// Package failover makes a running read replica the writable cluster. Package recovery/offline has
// what a promote does to the bucket and the disk; this package has what it does to the brokers.
//
//	promotion.go  runs one promote at a time, or finds that another broker was promoted
//	role.go       checks that all brokers follow the same source, and announces a promote to them
//	groups.go     carries the offsets of the replica's own groups over
//	spread.go     plans the replicas of the brokers that join the promoted one
//	replay/       produces the records that a failback has saved
//
// Promotion.Run has a loop of the server. The other methods may be called at the same time. Nothing
// here survives a crash: the next start reads offline.Promotion from the data directory.
package failover
