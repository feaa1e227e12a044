// Command harness injects faults into a cluster of real broker processes while clients use it. It
// counts anomalies, which are violations of Kafka's guarantees, and uses Jepsen's names for them.
//
//	nemesis ── kill -9, SIGSTOP, cut routes, disks full, slow, failing, rotting ──┐
//	producers ──▸ broker 1 … n (a network namespace each) ──▸ pollers, group members
//	store (a namespace of its own)                                  └──▸ ledgers ──▸ anomalies, report
//
// The nemesis is the part that injects the faults. To make a disk fail, it shrinks the disk's loop
// device, so that reads and writes return I/O errors. To simulate bit rot, it flips bits in the
// sealed segments and shared files of a running broker. After a restart the broker must find the
// corrupt segments and repair them from other replicas or the bucket.
//
// The harness creates a network namespace for each broker, one for the object store and one for the
// clients. A bridge in the clients' namespace connects them, so no traffic reaches the machine's
// own network. Each broker has a separate file system, so that one disk can fill up without the
// others. This requires root.
//
// Each workload (queue, appends, compacted, sharing, large) has its own topics and a ledger. The
// ledger stores which record a client saw at each offset, in an ack or a poll, and checks each new
// observation against the earlier ones. At the end, a new client reads the whole log. The harness
// compares that log with the ledger, and the topic's Iceberg table with the log. The types lists,
// register and shares describe the checks for transactions, compaction and share groups.
//
// With -soak, the same workloads run slowly and for hours on a secured cluster. soak.go has the
// phases, soak_watch.go the measures and their limits, and soak_disaster.go the restore at the end.
//
// The seed determines the schedule of faults, but not the timing of real processes. Two runs with
// the same seed are similar, not identical.
package main
