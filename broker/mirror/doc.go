// Package mirror makes a broker a read replica: it brings the topics of another cluster, the
// source, into the broker's own cluster, so that groups and clients find them here.
//
//	the source's bucket ▸ readreplica.Cluster ┬ topics, leader epochs ▸ the controller of this cluster
//	                                          ├ users and ACLs        ▸ access.Source
//	                                          └ records               ▸ clients, through Partition
//
// Package readreplica reads the bucket. This package keeps the metadata of this cluster like the
// source's (topics.go), divides the partitions among the brokers (leaders.go), checks that all
// brokers follow the same (role.go), reads the offsets of the source's groups (source_groups.go),
// and reports partitions that fall behind (lag.go). It also runs the promote that makes the replica
// the writable cluster (promotion.go), carries the offsets of the replica's own groups over
// (groups.go), and plans the replicas of the brokers that join the promoted one (spread.go). What a
// promote does to bucket and disk is in broker/offline.
//
// Step, Sync, FollowGroups, Leaders.Update and Promotion.Run each have a loop of the broker; the
// other methods may be called at the same time. No goroutine outlasts a call. Nothing here survives
// a crash and nothing needs to: the next start reads the source again.
package mirror
