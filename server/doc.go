// Package server builds a broker from the packages below. It opens them, connects them, runs their
// loops, and closes them in reverse order.
//
// Where data crosses packages, the receiver declares a small interface, and this package has the
// adapter: kafka.Partitions and coordination.Replica over the partitions of this broker,
// tables.Replica over broker/log/partition, and partition.SegmentSource over broker/peer/rpc.
//
// All brokers of a cluster run the same loops. What a loop does depends on what the broker leads:
// it uploads the partitions that it leads, writes the table of a topic if it leads partition 0, and
// does the housekeeping if it leads the controller. For data about other partitions it asks their
// leaders (docs/formats/rpc.md).
//
// Open starts each loop as a goroutine of one errgroup, and Close waits for them. If a loop fails,
// the broker stops. The comment of each package describes its loops.
//
// The files, and the packages that they wire:
//
//	config*.go    Config: defaults, checks, and what follows from several options
//	broker.go     opens everything in order, runs the loops, and serves clients
//	close.go      hands leadership over, and closes everything in reverse order
//	loops.go      follows the controller's view, and reports which partitions this broker leads
//	datadirs.go   datadir, replicas: locks the data directories, and opens their journals
//	network.go    peer, rpc: finds the cluster, registers there, and answers other brokers' calls
//	security.go   access, auth: how clients log in, and what they may do
//	admin.go      admin: health, metrics, status and problems
//	bucket*.go    bucket, checker, moving: connects to the bucket, checks it, follows its moves
//	mounts.go     mount: unmounts, mounts and restores topics
//	tables.go     tables: the Iceberg catalog, and the tables of topics
//	registry.go   registry: the schema registry
//	replica.go    mirror: a read replica
//	promote*.go   failover, offline: a promote, and how the replica's other brokers join
//	offline.go    offline: restore and recovery, and what the next start completes of them
//	rehearsal.go  what a broker on a rehearsed restore does not do
//	drill.go      drill: the throw-away cluster of a restore drill
//	preflight.go  preflight: what 'tidewater check' tests for a Config
//	audit.go      tiering/check: what the inventory and the check of a bucket need of a cluster
//
// What survives a crash is in the packages below (docs/formats/data-directory.md).
package server
