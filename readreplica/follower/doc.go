// Package follower makes a broker a read replica: it brings the topics of another cluster, the
// source, into the broker's own cluster, so that groups and clients find them here.
//
//	the source's bucket ▸ readreplica.Cluster ┬ topics, leader epochs ▸ the controller of this cluster
//	                                          ├ users and ACLs        ▸ access.Source
//	                                          └ records               ▸ clients, through Partition
//
// Package readreplica reads the bucket. This package keeps the metadata of this cluster like the
// source's (topics.go), divides the partitions among the brokers (leaders.go), reads the offsets of
// the source's groups (source_groups.go), and reports partitions that fall behind (lag.go). Package
// recovery/failover promotes the replica.
//
// Step, Sync, FollowGroups and Leaders.Update each have a loop of the server; the
// other methods may be called at the same time. No goroutine outlasts a call. Nothing here survives
// a crash and nothing needs to: the next start reads the source again.
package follower
