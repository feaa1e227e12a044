// Package bucket is a broker's side of the bucket: it claims the bucket for this start of the
// broker, uploads the partitions that the broker hosts, knows how far the bucket holds the others,
// and writes the cluster's metadata while the broker leads the controller.
//
// In the data flow it stands between a broker's replicas and package archive, which uploads:
//
//	replicas ─ Archive(partition) ─► Bucket ─► archive.Partition, archive.Tails ─► bucket
//	replicas ◄─ Remote(partition) ── Bucket ◄─ remote.Cache ◄─────────────────────── bucket
//	other brokers ◄── rpc.Ends ────► Bucket ─► tables, cuts
//
// Invariants:
//   - Nothing is uploaded before Connect has found this cluster's incarnation to be the newest in
//     the bucket, and has claimed a tail series. Both are tried again until they succeed.
//   - Once a newer incarnation owns the bucket, Fenced stays true, and tiered topics take no
//     records.
//   - While a promote has stopped the cluster (handover.go), tiered topics append nothing. Records
//     that are in a log already are still acked and uploaded.
//   - An end that a broker reported holds for good, since the bucket keeps what it has. So an old
//     answer is a bound that is too low, never too high.
//
// It also deletes the objects of partitions that are no longer tiered (discard.go), and what
// earlier incarnations have left (predecessor_monitor.go).
//
// Claim and EndOffsets have no goroutine, clock or network of their own: the simulation runs them.
// Around them, Open starts nothing. RunCache and the Loops run until their context ends.
//
// Locks: Bucket.mu guards the partitions that are uploaded, and is taken before EndOffsets.mu. No
// lock is held during a request to the bucket or to another broker.
//
// Nothing here survives a crash except in the bucket: the next start claims a new tail series.
package bucket
