// Package sim is Tidewater's deterministic simulation test. From one seed it runs a whole cluster
// with clients and injected faults, and checks what happens against a model.
//
// The simulation takes the place of package server. That package connects the journal, Raft groups,
// partitions, coordinators, tiering and table writing with goroutines, sockets and real clocks.
// Here one goroutine steps the same code, with a virtual clock and in-memory disks, network and
// bucket.
//
//	clients ▸ partition ▸ checkedMachine ▸ multiraft.Node ▸ journalRecorder ▸ journal
//	                                         └ network ▸ other brokers          └ disk.Fault ▸ disk.Mem
//	writers, copier ▸ txn.Coordinator ▸ __transaction_state, markers ▸ partition
//	copier, share group ▸ group.Coordinator ▸ __consumer_offsets
//	share group ▸ share.Shares ▸ partition
//	actors, restore, read replica, catalog ▸ objstore.Fault ▸ backingStore ▸ objstore.Mem
//	                  with bucket moves:   ▸ move.Store ▸ one objstore.Fault for each bucket
//
// # Terms
//
//   - A history is one run from one seed. Its [Shape] sets the sizes, workloads and fault rates.
//   - The world (world.go) holds all state of a history, including one cluster per incarnation.
//   - A zombie is a cluster whose incarnation was replaced by a restore. It may still be running.
//   - A node is a broker with its data directories. A process is one run of that broker, from its
//     start to its crash.
//   - An actor stands for one background loop of a broker, and a turn is one iteration of it.
//   - A task (task.go) is a long command that runs as a coroutine: a bucket move, an unmount, a
//     mount or a drill.
//   - The table topic is the tiered topic that is also written to an Iceberg table.
//   - A slot is the index of a partition among the partitions of all topics. Most violation
//     messages start with it.
//   - The model of a partition (model.go) records the acks and reads that clients received.
//   - The ledger of a Raft group (ledger.go) records what its replicas committed.
//   - The reference log of a partition (reference_log.go) records its committed batches and the
//     outcomes of their transactions. A record is visible if read_committed consumers must get it.
//   - The epilogue (audit.go) ends all faults, waits until the cluster settles, and audits it.
//   - A planted fault is a deliberate bug, enabled in [Config], that the checks must catch.
//
// # Simplifications
//
// A cluster has one or three brokers, or five in one mix. Every Raft group has a replica on every
// broker. The controller is an idle Raft group whose leader writes the metadata and the cuts to the
// bucket. The leader of partition 0 commits the table. The world itself assigns replica ids, and
// remembers which ones a broker has run. Clients ask a random broker for the leader, and ask again
// when a request is rejected. An unmount or a mount adds the real controller's state machine, with
// one replica that never fails (controller.go).
//
// A blocking operation, such as a bucket call or a wait for other brokers, runs other events on top
// of its own stack (world.during). Clients, the network, other brokers and the process's own Raft
// groups continue meanwhile. No second actor of the same process runs.
//
// # Faults
//
//   - A process crashes at a disk or bucket call, possibly while it starts. The call panics, and
//     nothing of the process is used again. Everything that it flushed must survive.
//   - The power is cut. A random part of the unsynced sectors and directory entries survives.
//   - An fsync fails. Its writes stay readable, but are lost in the next power cut. The broker must
//     stop, and is restarted.
//   - A disk is full or slow for a while.
//   - A broker restarts with empty disks, and must not respond under its old replica ids. Its new
//     replicas join as learners, copy segments, and replace the old voters in a joint
//     configuration.
//   - Bits flip in a flushed file. The broker must never serve them. It repairs a segment itself;
//     for any other file, the disk is replaced.
//   - The network drops, delays, reorders and duplicates messages, or is partitioned in one or both
//     directions.
//   - A process is paused. Clocks jump, and Raft clocks tick at different rates. Leaders transfer
//     their leadership.
//   - The bucket returns 503, loses the replies to successful writes, or is slow. The catalog lives
//     in the bucket, so table commits also fail, conflict or have an unknown outcome.
//   - All data directories are lost, or are abandoned while their brokers keep running. A restore,
//     which may crash too, creates the next incarnation.
//   - A read replica is promoted while the cluster runs. The promote may die, give up or take
//     over, and the replaced brokers fail back (promote.go).
//   - An operator moves the bucket to another one and back (bucket_move.go). Movers die, stall, get
//     old lists before the pause, are canceled, and compete.
//   - An operator unmounts the table topic and mounts it in a new cluster (mount.go). Jobs die, get
//     old lists, are canceled, and compete. Brokers learn of the close late, and answers of the
//     controller get lost.
//   - Client connections break and lose responses, so that clients retry.
//
// # Checks
//
// Each violation names a [Rule]. The main ones are:
//
//   - An acked batch stays readable at its offset with the same bytes: from memory, disk, the
//     bucket and the read replica. A restore may lose only batches that were not yet confirmed to
//     be in the bucket.
//   - A batch follows all batches that were acked before it was sent. Batches of an idempotent
//     producer appear once and in order. Offsets have no gaps.
//   - The high watermark, last stable offset, log start and archived end never decrease, even
//     across leader changes.
//   - All replicas commit the same entries, and each epoch has at most one leader. Flushed terms,
//     votes and members survive every restart.
//   - The table equals the log (iceberg/verify), and is never ahead of the bucket. A table with one
//     row per key also equals a plain map after every commit.
//   - A manifest in the bucket covers every archived offset. Objects never change.
//   - A zombie acks no write to a tiered topic once it knows that it is fenced. Nothing that it
//     accepts after the restore reaches the new log or the table.
//   - A complete promote has every acked batch. A failback finds every acked batch that the new
//     cluster lacks on the old disks. If all topics are tiered, open transactions continue.
//   - Exactly one bucket decides. At a switch, the new one has all that brokers have confirmed.
//   - A mounted topic has every batch that the old cluster ever acks, and is in one cluster only.
//   - A drill (drill.go, in tests of its own) writes nothing, and restores all that was confirmed.
//   - The journal stays bounded, and no replica fails unless its disk does.
//   - When the faults end, the cluster settles: the members match their assignment, the replicas
//     are equal (partition.StateDigest), and the bucket and the table have every record. The same must
//     hold after a power cut, and again after a restore.
//
// These checks prove that the appends to a partition are linearizable. A general checker has to
// search for a valid order, but here each ack reveals the order through its offset. Offset order
// explains all acks if and only if no two batches share an offset (rules same and once), the log
// has no gap (offsets), and no batch precedes one that was acked before it was sent (ordered). An
// append without an ack may be anywhere after those batches, or absent. Reads may be stale, but
// never older than what the same reader, or the leader epoch that it names, has already seen.
//
// # Workloads
//
// Every history has plain producers and a reader. The seed selects further workloads:
//
//   - A third of the histories add transactional producers (writer.go) and a compacted topic.
//     Writers fence each other, markers arrive seconds late, and coordinators move and are
//     restored. Every read_committed response is compared with the reference log. The epilogue
//     checks for lost and torn transactions, and for Jepsen's anomalies G0, G1a and G1c
//     (transactions.go). In some of them the compacted topic is tiered, and is compacted in the
//     bucket (compact_bucket.go). After each restore, consumers must get every transaction whole or
//     not at all (whole.go).
//   - A quarter of the histories with transactions add a copier (copier.go). It copies the table
//     topic to another topic, and commits its offsets in the same transactions. Each record must be
//     copied exactly once and in order.
//   - Another quarter add a share group (shares.go). Its members accept, release or reject records,
//     crash, or let their locks expire. A finished record must not be delivered again, and the
//     group must finish all records. Concurrent requests to one broker are left to package share's
//     tests.
//   - Another third of the histories use write.caching with slow flushes. A batch that was acked
//     from memory may be lost only if restarts left a majority without it (write_caching.go).
//   - In two of five histories, brokers move replicas between two data directories (moves.go).
//     Moves are canceled, interrupted by crashes, and reversed. In the end each replica must be in
//     one journal, and no move may have left files behind.
//   - In two of five, tail objects are so small that partitions are busy for much of the time.
//     Their records then reach the bucket in segments only.
//   - In one of seven, the broker and outside writers merge the table's files (merges.go).
//   - In one of eight, the table has one row per key (upserts.go). An operator resolves it when
//     clients have deleted unread records, or a restore has aborted transactions.
//   - In a test of its own, the table is in an external catalog, where no restore fences a zombie.
//   - In a test of its own, a link mirrors a partition of a modeled Kafka (link.go).
//   - About one in 13 moves its bucket, and one in 13 unmounts and mounts the table topic. The
//     latter have no transactions.
//   - After the first 200 seeds, one seed in 20 runs a mix (mix.go): a long history with many kinds
//     of fault at once.
//
// # Determinism
//
// A seed always produces the same history. All decisions come from one PCG generator, the clock is
// virtual, and events are ordered by time and sequence number. A task runs only while an event
// waits for it. The only other goroutines are those of a controller's Pebble store, and no result
// depends on them or on map order. etcd/raft and UUIDs draw from crypto/rand, which the tests seed
// through testing/cryptotest. The trace hashes disk calls, bucket calls, responses and its own
// lines. The tests run some seeds twice and compare the hashes.
package sim
