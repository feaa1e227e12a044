// Package manifest defines the contents of the bucket: the layout of the keys and the format of
// every object of a tiered log. Numbered manifests list the objects that hold a partition. One
// writer at a time writes them, fenced by incarnation and leader epoch.
//
// Package archive writes these objects. Packages remote, restore and readreplica read them.
// docs/formats/bucket.md is the specification that other clusters rely on, and the code follows it.
//
//	tenant/cluster/root/00000002                      claims incarnation 2
//	tenant/cluster/00000002/meta/0000000000000007     cluster metadata
//	                       /cut/0000000000000031      consistent end offsets
//	                       /series/1-3                broker 1, boot 3 writes tails
//	                       /tail/1-3/0000000000000044 newest batches of broker 1
//	                       /flights~<topic id>/0/manifest/0000000000000012
//	                       /flights~<topic id>/0/<base>-<last>-<epoch>-<writer>.segment
//	                       /flights~<topic id>/0/<base>-<last>-<epoch>-<writer>.index
//
// Invariants:
//   - Objects are immutable. A key is never reused for different bytes, except that a fenced writer
//     may create a deleted manifest again. Such a manifest does not count.
//   - Manifest N+1 counts (is valid) only if, after it was created, N still exists and no manifest
//     or boundary exists above N+1. Manifests are deleted in ascending order, and only below a
//     boundary that was written first.
//   - A later manifest never has a lower epoch.
//   - Every object that a manifest refers to was stored before the manifest.
//   - An object is deleted only after a manifest has listed it as retired and the grace period has
//     passed on the store's clock.
//
// Writer and Reader are not safe for concurrent use and start no goroutines. All their state can be
// reloaded from the bucket.
package manifest
