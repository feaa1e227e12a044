// Package replicas keeps the replicas of one broker: it decides in which data directory each one
// is, opens and removes them as the cluster's view changes, moves them between directories, and
// runs the jobs that maintain them.
//
//	cluster.View ──► Set.Sync ──► partition.Partition  the log of one replica
//	                    │              │ on the loops of
//	                    └──► Dirs ───► multiraft.Host  one for each data directory, with its journal
//
// Read the files in this order:
//
//	journals.go        the start: read the journals, start the loops of the Raft groups
//	dirs.go            which data directory has which replica, and where a new one is placed
//	set.go             the open replicas
//	sync.go, sweep.go  open, configure and remove replicas until they match the view
//	offline_set.go       replicas that cannot be opened
//	move.go            the queue of moves between data directories; package dirmove has the protocol
//	jobs.go            the loops that write segments, apply retention, repair, compact and free space
//	shared_files.go    the loop that frees what segments have left in shared files
//	disk_space.go      what happens as a disk fills, and the files that do it
//	transfer.go        give leadership to other brokers, for a shutdown or a move
//	catch_up.go        when a broker that has started may be called ready
//
// Invariants:
//
//   - At most one data directory has a replica of a partition that counts. During a move, the
//     arrival file decides which one.
//   - A replica that was removed never starts again with its old votes or log. The journal forgets
//     it before its files are deleted, and a new replica of the partition has a new id.
//   - A new replica founds its Raft group only if the controller's newest view says so.
//   - A replica that cannot be opened stops only itself, and nothing of it is deleted.
//   - A lack of space removes a segment only after the bucket has shown its objects: just before,
//     or, in an outage, at a recent check.
//
// What survives a crash is in the journals, the partitions' folders and the arrival files
// (docs/formats/data-directory.md). Everything else here is derived from them and from the view.
package replicas
