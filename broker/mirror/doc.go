// Package mirror makes a broker a read replica: it brings the topics of another cluster, the
// source, into the broker's own cluster, so that groups and clients find them here.
//
//	the source's bucket ▸ readreplica.Cluster ┬ topics, leader epochs ▸ the controller of this cluster
//	                                          ├ users and ACLs        ▸ access.Source
//	                                          └ records               ▸ clients, through Partition
//
// Package readreplica reads the bucket. This package keeps the metadata of this cluster like the
// source's (mirror.go), and reports partitions that fall behind (lag.go). It also runs the promote
// that makes the replica the writable cluster (promotion.go), and carries the offsets of the
// replica's own groups over (groups.go). What a promote does to bucket and disk is in
// broker/offline.
//
// There are no goroutines. One loop of the broker calls Step, another Promotion.Run; the other
// methods may be called at the same time. Nothing here survives a crash and nothing needs to: the
// next start reads the source again.
package mirror
