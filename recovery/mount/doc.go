// Package mount moves topics between clusters that share a bucket, and restores single topics into
// a running cluster. Both create a topic with a new id, whose partitions begin with a manifest in
// the bucket (create.go).
//
//	unmount   close ▸ all records are in segments ▸ release ▸ metadata in the bucket ▸ offer
//	mount     claim the offer ▸ manifests that name the old objects ▸ create the topic ▸ metadata
//	          in the bucket ▸ receipt
//	restore   rehearse a restore of the topic ▸ copy its segments   ▸ create the topic
//
// The offsets of the topic's groups move with it (offsets.go), and so do its schemas (schemas.go).
//
// Invariants:
//   - An object has one owner, which alone deletes it. A mount takes the objects over; a restore
//     copies them, because the old topic may still delete its own.
//   - A topic is released only if its manifests have every record that it acked.
//   - An offer exists only when no restore of its cluster brings the topic back.
//   - One cluster claims an offer, and creates the topic once.
//   - A topic is created only after its manifests and starts are in the bucket.
//
// Each step of an unmount or a mount is stored in the controller or in the bucket. After a crash
// the same request continues, on any broker of the cluster. A restore begins again.
//
// Goroutines: Run starts one for each job, up to jobsMax, and waits for them. Service.mu guards the
// jobs' states and is never held during a call to another package. Service.Do runs a job
// without a goroutine, for test/sim.
package mount
