// Package check examines a cluster's part of the bucket from outside the cluster. Inventory counts
// its objects and bytes by topic, and Check finds objects that are missing, damaged or orphaned.
//
// It stands next to package restore: it needs the bucket and no broker. The objects of a partition
// are checked by archive.Check, with the rules of the leader's own scrub.
//
//	newest metadata ▸ topics ▸ cut ▸ tail objects ▸ per partition: manifest, segments ▸ other folders
//
// Invariants:
//   - Nothing is written. Only with CheckOptions.DeleteFrom are orphans deleted, and only some of
//     those that the leader's scrub would delete, too.
//   - The cluster may write, trim and delete meanwhile. Check reads in the order in which records
//     move: the cut promises offsets, tail objects hold them, and a manifest covers them before a
//     tail object is deleted. So a promised offset is found in one of the two, or it is lost.
//   - Check reports a defect only after it has read again that the object is still needed.
//   - Inventory holds one page of the list, one manifest and a row per topic. Check holds a
//     bounded number of keys, a few tail objects, and a few offsets per partition.
//
// There are no goroutines but those of CheckOptions.AtOnce, and no state survives a call.
package check
